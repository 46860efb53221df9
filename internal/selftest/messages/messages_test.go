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
	"github.com/outboxd/outboxd/internal/base/display"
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
	t.Run("wording", func(t *testing.T) {
		for _, s := range sites {
			for _, problem := range wordingProblems(s.fault) {
				t.Errorf("%s: %s", s.path, problem)
			}
		}
	})
}

var (
	secondClause = regexp.MustCompile(`[;.] [A-Za-z]|\.$`)
	// A command in a sentence is wrapped with it, and cannot be pasted.
	commandInSentence = regexp.MustCompile("(^|: |[Rr]un )(`outboxd |`OUTBOXD_|`?kafka-|`?(ALTER|CREATE|DROP|GRANT|SELECT|SET|FLUSH) [A-Za-z])")
	riskInSentence    = regexp.MustCompile(`(?i)nothing is lost|no events? (is|are) lost`)
	wholeSentence     = regexp.MustCompile(`(?s)^([^a-z]|outboxd|[a-z]+[_.][a-z]).*[.:>]$`)
)

// wordingProblems returns the parts of a fault that would be shown badly.
func wordingProblems(f *fault.Error) (problems []string) {
	a := f.Advice
	if secondClause.MatchString(a.Found) {
		problems = append(problems, "a headline is one clause, so use fault.Detail: "+a.Found)
	}
	sentences := slices.Clone(a.Details)
	for _, step := range a.Fix {
		sentences = append(sentences, step.Text)
	}
	for _, text := range sentences {
		switch {
		case text == "":
		case commandInSentence.MatchString(text):
			problems = append(problems, "use fault.Run or fault.SQL: "+text)
		case riskInSentence.MatchString(text):
			problems = append(problems, "use fault.Risk: "+text)
		case !wholeSentence.MatchString(text):
			problems = append(problems, "not a whole sentence: "+text)
		}
	}
	return problems
}

func compareGolden(t *testing.T, code string, sites []site) {
	t.Helper()
	var texts []string
	for _, s := range sites {
		if s.fault.Code == code && !isPlaceholder(s.fault.Summary()) {
			texts = append(texts, fmt.Sprintf("# %s\n%s", s.path, display.Of(s.fault).Text("Failed")))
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
		t.Errorf("%s is stale: run go test ./internal/selftest/messages -update, and read the difference", path)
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
