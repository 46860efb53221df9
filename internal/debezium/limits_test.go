package debezium

import (
	"fmt"
	"strings"
	"testing"
)

const smallConnector = "connector.class=PostgresConnector\ntransforms=o\ntransforms.o.type=EventRouter\n"

// numbered repeats format with the numbers below n.
func numbered(format string, n int) string {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, format, i)
	}
	return b.String()
}

func TestLargeInputsNameTheirLimit(t *testing.T) {
	t.Parallel()
	const script, nesting = "#!/bin/sh\n", "200 levels of nesting"
	repeat := strings.Repeat
	aliases := "a0: &a0 [" + repeat("x", 100) + "]\n"
	for n := range 9 {
		aliases += fmt.Sprintf("a%d: &a%[1]d [%s]\n", n+1, repeat(fmt.Sprintf("*a%d,", n), 9))
	}
	for name, c := range map[string]struct{ input, limit string }{
		"subshells":       {script + repeat("(", 150000), nesting},
		"substitutions":   {script + repeat("$(", 20000), nesting},
		"conditions":      {script + repeat("if ", 20000), nesting},
		"a pipeline":      {script + repeat("a|", 300) + "a", nesting},
		"JSON":            {repeat(`{"a":`, 201) + "1" + repeat("}", 201), nesting},
		"JSON's decoder":  {`{"a":` + repeat("[", 10001), nesting},
		"YAML's decoder":  {"---\n" + repeat("[", 10001), nesting},
		"an alias cycle":  {"a: &a [*a]\n", nesting},
		"aliases":         {aliases, "1 MiB of text"},
		"constants":       {script + "a=" + repeat("x", 4000) + "\n" + numbered("b%d=$a\n", 300), "1 MiB of text"},
		"options":         {smallConnector + numbered("o%d=1\n", 2000), "2000 options"},
		"YAML keys":       {"---\n" + numbered("o%d: 1\n", 2001), "2000 options"},
		"a value":         {`{"connector.class":"` + repeat("a", 256<<10) + `"}`, "256 KiB"},
		"variables":       {"debezium.source.connector.class=" + numbered("${v%d}", 201), "200 variables"},
		"connectors":      {numbered(`{"connector.class":"%d"}`, 1001), "1000 connectors"},
		"tables":          {smallConnector + "table.include.list=" + numbered("s.t%d,", 2001), "2000 tables"},
		"table patterns":  {smallConnector + "table.include.list=" + numbered("s%d.t[a-z],", 80), "2000 tables"},
		"transformations": {smallConnector + "transforms=o" + numbered(",t%d", 200), "200 entries in transforms"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			_, err := Convert(Input{Connector: []byte(c.input)})
			if err == nil || !strings.Contains(err.Error(), "the limit of "+c.limit) {
				t.Errorf("error = %.300v, want the limit of %s", err, c.limit)
			}
		})
	}
}

func TestNestingWithinTheLimitIsRead(t *testing.T) {
	t.Parallel()
	arithmetic := "echo $((" + strings.Repeat("(", 190) + "1" + strings.Repeat(" ", 2000) + strings.Repeat(")", 190) + "))\n" // the parser's deepest recursion
	if _, err := Convert(Input{Connector: []byte("#!/bin/sh\n" + arithmetic + "echo '" + smallConnector + "'")}); err != nil {
		t.Error(err)
	}
}
