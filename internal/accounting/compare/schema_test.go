package compare

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/evidence"
)

var errRegistryDown = errors.New("the registry is down")

// encodeFake has the schemas 1 and 2. The payload "old" fits only the first.
func encodeFake(_ string, id int, payload []byte) ([]byte, string, error) {
	switch {
	case id == 503:
		return nil, "", errRegistryDown
	case id > 2:
		return nil, "it is gone", nil
	case id == 2 && string(payload) == "old":
		return nil, "", nil
	}
	return fmt.Appendf(nil, "%d:%s", id, payload), "", nil
}

// newRecording returns a Comparison and a function that runs it and lists its findings.
func newRecording(t *testing.T) (*Comparison, func() (string, error)) {
	var found []string
	c, err := New(Options{Dir: t.TempDir(), Encode: encodeFake, OnFinding: func(f Finding) error {
		found = append(found, strings.TrimSpace(fmt.Sprint(f.Kind, " ", f.ID, " ", f.Detail)))
		return nil
	}})
	must(t, err)
	t.Cleanup(c.Close)
	return c, func() (string, error) {
		_, err := c.Compare(fixedVerdict{Status: evidence.Missing, Reason: evidence.ReasonVanished})
		slices.Sort(found)
		return strings.Join(found, "; "), err
	}
}

func TestRecordsAreComparedUnderTheirOwnSchema(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		payload string
		records []Record
		want    string
	}{
		"latest schema":                 {"x", []Record{{SchemaID: 2, Value: []byte("2:x")}}, ""},
		"only an earlier schema fits":   {"old", []Record{{SchemaID: 1, Value: []byte("1:old")}}, ""},
		"published before the registry": {"x", []Record{{Value: []byte("x")}}, ""},
		"only a replay is left":         {"x", []Record{{SchemaID: 2, Value: []byte("2:x"), Replay: true}}, ""},
		"duplicate with a newer schema": {"x", []Record{{SchemaID: 1, Value: []byte("1:x")}, {SchemaID: 2, Value: []byte("2:x"), Offset: 1}}, "repeated 7 first at 0/0"},
		"another value":                 {"x", []Record{{SchemaID: 1, Value: []byte("1:y")}}, "altered 7 the value differs"},
		"another key":                   {"x", []Record{{SchemaID: 1, Value: []byte("1:x"), Key: []byte{}}}, "altered 7 the key differs"},
		"does not fit its own schema":   {"old", []Record{{SchemaID: 2, Value: []byte("2:old")}}, "altered 7 the value differs"},
		"tombstone":                     {"old", []Record{{}}, "altered 7 the value differs"},
		"schema deleted permanently":    {"x", []Record{{SchemaID: 3, Value: []byte("3:x")}}, "undecided 7 the value cannot be compared: it is gone"},
		"lost":                          {"old", nil, "missing 7 it was published, but not to this topic, or the topic has lost it"},
	} {
		c, compare := newRecording(t)
		must(t, c.AddEvent(&Event{Topic: "t", ID: []byte("7"), Value: []byte(tt.payload), NeedsSchema: true}))
		for _, r := range tt.records {
			r.Topic, r.ID = "t", []byte("7")
			must(t, c.AddRecord(&r))
		}
		got, err := compare()
		if err != nil {
			t.Errorf("%s: %v", name, err)
		}
		expect.Equal(t, name+": findings", got, tt.want)
	}
}

func TestRegistryOutageFailsTheComparison(t *testing.T) {
	t.Parallel()
	c, compare := newRecording(t)
	must(t, c.AddEvent(&Event{Topic: "t", ID: []byte("7"), Value: []byte("x"), NeedsSchema: true}))
	must(t, c.AddRecord(&Record{Topic: "t", ID: []byte("7"), SchemaID: 503, Value: []byte("503:x")}))
	got, err := compare()
	if !errors.Is(err, errRegistryDown) {
		t.Errorf("Compare returned %v, want %v", err, errRegistryDown)
	}
	expect.Equal(t, "findings", got, "")
	if _, err := c.FindGap(GapOptions{}); !errors.Is(err, errRegistryDown) {
		t.Errorf("FindGap returned %v, want %v", err, errRegistryDown)
	}
}
