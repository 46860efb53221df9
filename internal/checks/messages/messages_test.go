package messages

import (
	"flag"
	"fmt"
	"go/constant"
	"go/types"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/message"
)

var update = flag.Bool("update", false, "rewrite the golden files")

// builtFromReports are the codes whose text the source does not show. cmd/outboxd/testdata has the verdicts of verify.
var builtFromReports = []string{fault.CodeVerifyUndecided}

//test:tier norace
func TestMessages(t *testing.T) {
	p := loadProgram(t)
	sites := p.sites()
	for _, code := range p.codes() {
		if !slices.Contains(builtFromReports, code) {
			t.Run("golden/"+code, func(t *testing.T) { compareGolden(t, code, sites) })
		}
	}
	t.Run("commands are marked", func(t *testing.T) {
		// Such a command would be left in the middle of a sentence, with a period that gets pasted too.
		unmarked := regexp.MustCompile(`(?i)(: |run |see |by )outboxd (parked|skip|checkpoint|recover|resume|status|check|verify|setup)\b`)
		for _, s := range sites {
			if unmarked.MatchString(s.fault.Fix) {
				t.Errorf("%s: put the command in backticks: %s", s.path, s.fault.Fix)
			}
		}
	})
}

func compareGolden(t *testing.T, code string, sites []site) {
	t.Helper()
	var texts []string
	for _, s := range sites {
		if s.fault.Code == code && !isPlaceholder(s.fault.Found) {
			texts = append(texts, fmt.Sprintf("# %s\n%s", s.path, message.Of(s.fault).Text("Failed")))
		}
	}
	if len(texts) == 0 {
		t.Fatal("no fault has this code")
	}
	slices.Sort(texts)
	want := strings.Join(slices.Compact(texts), "\n")
	path := filepath.Join("testdata", code+".txt")
	if *update {
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if string(got) != want {
		t.Errorf("%s is stale: run go test ./internal/checks/messages -update, and read the difference", path)
	}
}

// codes returns the values of the fault.Code constants.
func (p *program) codes() (all []string) {
	for name, object := range p.info.Defs {
		c, isConstant := object.(*types.Const)
		if isConstant && c.Pkg().Path() == module+"fault" && strings.HasPrefix(name.Name, "Code") {
			all = append(all, constant.StringVal(c.Val()))
		}
	}
	slices.Sort(all)
	return all
}
