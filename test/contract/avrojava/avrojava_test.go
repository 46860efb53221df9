// Package avrojava compares the Avro codec with Avro's Java library, which Confluent's server and serializer use.
package avrojava

import (
	"bytes"
	"encoding/json"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/client/schemaregistry/codec"
)

const randomSchemas = 500

// A testCase is a list of references followed by a schema.
type testCase []string

func (c testCase) compile() (codec.Codec, error) {
	var references []codec.Reference
	for i, text := range c[:len(c)-1] {
		references = append(references, codec.Reference{Name: strconv.Itoa(i), Schema: text})
	}
	return codec.Compile(codec.Avro, c[len(c)-1], references)
}

// result is the output of testdata/Samples.java for one case.
type result struct {
	Error   string
	Printed string // the schema as the library prints it, with its references included
	Samples []struct {
		Payload string
		Encoded []byte
	}
}

// OUTBOXD_TEST_SEED selects other random schemas and values.
func TestAvroMatchesJava(t *testing.T) {
	seed, _ := strconv.ParseUint(os.Getenv("OUTBOXD_TEST_SEED"), 10, 64)
	valid := readCases(t, "valid.txt")
	random := rand.New(rand.NewPCG(seed, 0))
	for range randomSchemas {
		valid = append(valid, randomCase(random))
	}
	cases := append(readCases(t, "invalid.txt"), valid...)
	invalid, values := len(cases)-len(valid), 0
	for i, java := range runJava(t, seed, cases) {
		switch c := cases[i]; {
		case i < invalid:
			if _, err := c.compile(); err == nil || java.Error == "" {
				t.Errorf("%s: both must refuse it; outboxd: %v; Java: %q", c, err, java.Error)
			}
		case len(java.Samples) == 0:
			t.Errorf("%s: Java has no values: %s", c, java.Error)
		default:
			compare(t, c, java)
			compare(t, testCase{java.Printed}, java)
			values += len(java.Samples)
		}
	}
	t.Logf("%d invalid schemas, %d valid schemas, %d values", invalid, len(valid), values)
}

func compare(t *testing.T, c testCase, java result) {
	t.Helper()
	compiled, err := c.compile()
	if err != nil {
		t.Errorf("only Java accepts %s: %v", c, err)
		return
	}
	for _, s := range java.Samples {
		if got, err := compiled.Append(nil, []byte(s.Payload)); err != nil || !bytes.Equal(got, s.Encoded) {
			t.Errorf("%s with %s: got %x, %v; Java writes %x", c, s.Payload, got, err, s.Encoded)
			return
		}
	}
}

// readCases reads a case from each line. " ; " separates its schemas, and "field" begins a record with one field.
func readCases(t *testing.T, name string) (cases []testCase) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("testdata", name))
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.SplitSeq(string(text), "\n") {
		if line == "" || line[0] == '#' {
			continue
		}
		c := strings.Split(line, " ; ")
		if rest, ok := strings.CutPrefix(c[len(c)-1], "field "); ok {
			c[len(c)-1] = `{"type":"record","name":"shop.R","fields":[{"name":"v","type":` + rest + `}]}`
		}
		cases = append(cases, c)
	}
	return cases
}

func runJava(t *testing.T, seed uint64, cases []testCase) (results []result) {
	t.Helper()
	input, err := json.Marshal(cases)
	if err != nil {
		t.Fatal(err)
	}
	root := strings.TrimSpace(string(run(t, nil, "../../support/services/ctl", "tool", "avro")))
	output := run(t, input, root+"/bin/java", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData", "-cp", root+"/libs/*",
		"testdata/Samples.java", strconv.FormatUint(seed, 10))
	if err := json.Unmarshal(output, &results); err != nil || len(results) != len(cases) {
		t.Fatalf("%d results for %d cases: %v", len(results), len(cases), err)
	}
	return results
}

func run(t *testing.T, input []byte, program string, args ...string) []byte {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Stdin, cmd.Stderr = bytes.NewReader(input), &stderr
	output, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s", program, err, &stderr)
	}
	return output
}
