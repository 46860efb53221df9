package main

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/base/expect"
)

func TestCheckpointShowsExclusionsAndUnfinishedCommand(t *testing.T) {
	t.Parallel()
	const at = `"at":"2026-11-30T12:00:00Z"`
	c := checkpoint.Checkpoint{Position: "recovery1?x", Ledger: `{"tables":{"a":{"recorded":true},"b":{"exclusions":[
		{"kind":"left_out",` + at + `,"rows":{"ids":"AgoE"}},
		{"kind":"gap",` + at + `,"reason":"one\ntwo","accepted":true,"rows":{"partial":true,"max_id":9}},
		{"kind":"gap",` + at + `,"rows":{"partial":true}}]}}}`}
	text := checkpointText(c, "file:x")
	for _, want := range []string{
		"position  none: a recovery was started and has not finished",
		"next      Run the recovery again", "\n            outboxd recover\n",
		"excluded  a: no rows\n",
		"excluded  b: not recorded",
		"excluded  b: left out at 2026-11-30T12:00:00Z: 3 rows\n",
		`excluded  b: gap at 2026-11-30T12:00:00Z: rows up to id 9, accepted ("one\ntwo")`,
		"excluded  b: gap at 2026-11-30T12:00:00Z: all rows",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("no %q in\n%s", want, text)
		}
	}
	document, err := json.Marshal(checkpointJSON(c, "file:x"))
	if err != nil {
		t.Fatal(err)
	}
	expect.Contains(t, "JSON", string(document), `"unfinished":"recovery"`,
		`{"table":"a","recorded":true,"exclusions":[]}`, `"rows":3,"partial":false`, `"partial":true,"maxId":9`)
}
