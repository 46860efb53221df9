package preset

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "rewrite the table of settings in "+docsPath)

const (
	docsPath  = "../../../docs/events/frameworks.md"
	tableHead = "| Preset | Settings, without `OUTBOXD_` |\n|---|---|\n"
)

func TestDocsListEveryPreset(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile(docsPath)
	if err != nil {
		t.Fatal(err)
	}
	manual, table, _ := strings.Cut(string(page), tableHead)
	var want strings.Builder
	for _, p := range All() {
		if !strings.Contains(manual, fmt.Sprintf("| `%s` | %s |", p.Name, p.Framework)) {
			t.Errorf("the table of records has no row for %s", p.Name)
		}
		var settings []string
		for _, name := range slices.Sorted(maps.Keys(p.Settings)) {
			settings = append(settings, "`"+name+"="+strings.ReplaceAll(p.Settings[name], "|", `\|`)+"`")
		}
		fmt.Fprintf(&want, "| `%s` | %s |\n", p.Name, strings.Join(settings, "<br>"))
	}
	if *update {
		if err := os.WriteFile(docsPath, []byte(manual+tableHead+want.String()), 0o600); err != nil {
			t.Fatal(err)
		}
	} else if table != want.String() {
		t.Error("the table of settings is outdated: go test ./internal/config/preset -update")
	}
}
