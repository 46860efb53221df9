package main

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/compare"
)

func compareGolden(t *testing.T, name, got string) {
	t.Helper()
	path := filepath.Join("testdata", name+".txt")
	if *update {
		if err := os.WriteFile(path, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if got != string(want) {
		t.Errorf("%s differs; to accept this text, pass -update:\n%s", path, got)
	}
}

func TestErrorsOnATerminalArePlainLines(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	for _, args := range [][]string{{}, {"verify", "--no-such-flag"}, {"stauts"}, {"help", "wal_limit"}, {"pause", "--yes"}} {
		out.WriteString(strings.TrimSpace("$ outboxd "+strings.Join(args, " ")) + "\n")
		p := &process{stdout: &out, stderr: &out, stderrTerminal: true}
		if code := p.execute(t.Context(), args); code != fault.ExitConfig {
			t.Errorf("%v: exit %d, want 2", args, code)
		}
	}
	p := &process{stderr: &out, console: true}
	out.WriteString("$ outboxd\n")
	p.reportFailure(newTestRoot(), errors.New("read \"x\": \x1b[2J"))
	compareGolden(t, "terminal", out.String())
}

// The other codes have their golden files in internal/selftest/messages.
func TestVerdictsOfVerify(t *testing.T) {
	t.Parallel()
	verify, _, err := newTestRoot().Find([]string{"verify"})
	if err != nil {
		t.Fatal(err)
	}
	one := func(kind compare.Kind) compare.Report {
		r := compare.Report{Events: 1, OldestAbsent: time.Date(2026, 11, 30, 12, 0, 0, 0, time.UTC)}
		r.Counts = map[compare.Kind]int64{kind: 1}
		return r
	}
	lost := one(compare.Missing)
	child := one(compare.Undecided)
	var passedOver compare.Report
	old := one(compare.Undecided)
	lost.PositionError = `slot "shop" is gone`
	lost.NeedsRecovery = true
	child.Children = []string{"public.outbox_2026"}
	passedOver.UndecidedTables = 1
	alteredAndPassedOver := one(compare.Altered)
	alteredAndPassedOver.UndecidedTables = 1
	alteredAndPassedOver.NeedsRecovery = true
	old.Unverified = 1
	old.NewestUnverified = old.OldestAbsent

	texts := map[string][]string{}
	for _, r := range []compare.Report{
		one(compare.Missing),
		one(compare.Altered),
		alteredAndPassedOver,
		lost,
		one(compare.Undecided),
		child,
		passedOver,
		old,
		one(compare.Pending),
	} {
		var o verifyOptions
		o.wait.on = true
		_, err := summarizeReport(r, o)
		f := fault.As(err)
		if f == nil {
			t.Fatalf("no fault for %+v", r)
		}
		texts[f.Code] = append(texts[f.Code], failureText(verify, f))
	}
	for _, code := range []string{fault.CodeVerifyDiffers, fault.CodeVerifyUndecided} {
		compareGolden(t, code, strings.Join(texts[code], "\n"))
	}
}

// mentionedCommand matches a command in a message, up to its end or to the end of the string literal.
var mentionedCommand = regexp.MustCompile("`outboxd ([a-z][^`\"\n]*)[`\"]")

func TestCommandsInMessagesExist(t *testing.T) {
	t.Parallel()
	root := newTestRoot()
	root.InitDefaultHelpCmd()
	count := 0
	err := filepath.WalkDir("../..", func(path string, _ fs.DirEntry, err error) error {
		isSource := strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go")
		if err != nil || !isSource {
			return err
		}
		source, err := os.ReadFile(path)
		for _, match := range mentionedCommand.FindAllStringSubmatch(string(source), -1) {
			count++
			words := strings.Fields(match[1])
			cmd, _, err := root.Find(words)
			if err != nil {
				t.Errorf("%s: outboxd %s: %v", path, match[1], err)
				continue
			}
			if isTopic := len(words) > 1 && strings.ContainsAny(words[1], "._"); cmd.Name() == "help" && isTopic {
				if helpTopics()[words[1]] == "" {
					t.Errorf("%s: there is no help for %s", path, words[1])
				}
			}
			if cmd == root || !cmd.Runnable() {
				t.Errorf("%s: outboxd %s is not a command", path, match[1])
				continue
			}
			for _, word := range words {
				if name, isFlag := strings.CutPrefix(word, "--"); isFlag && cmd.Flag(name) == nil {
					t.Errorf("%s: %s has no flag %s", path, cmd.CommandPath(), word)
				}
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	if count == 0 {
		t.Error("no message mentions a command")
	}
}
