package simulation

import (
	"encoding/json"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var plant = flag.Bool("plant", false, "run the fixed seeds against each planted bug")

// A bug is a mistake that the simulation must catch: the replacement of one piece of text in a file of the product.
type bug struct{ name, file, correct, wrong string }

var bugs = []bug{
	{"an ack out of order settles earlier batches", "internal/pipeline/tracker.go",
		"k.queue[k.head].settled {", "(k.queue[k.head].settled || k.queue[len(k.queue)-1].settled) {"},
	{"a failed save is confirmed", "internal/pipeline/saver.go",
		"s.reportFailure(r.err)", "s.reportFailure(r.err); s.stream.Confirm(r.progress.pos)"},
	{"no reload after a commit with an unknown outcome", "internal/pipeline/startup.go",
		"s.checkpointLoaded = false // only the checkpoint", "// only the checkpoint"},
	{"a successor's checkpoint is taken for our own", "internal/pipeline/checkpointer.go",
		"c.Equal(k.last) || slices.ContainsFunc(k.inDoubt, c.Equal)", "c.Name == k.last.Name"},
	{"the sink sends without the lease", "internal/pipeline/startup.go",
		"s.sink.Guard(s.lease.Valid)", "s.sink.Guard(func() bool { return true })"},
	{"saves are not fenced", "internal/pipeline/leased_store.go",
		"c.StoreUnder(lease)", "c.StoreUnder(nil)"},
	{"an event is parked before earlier ones settle", "internal/pipeline/rejection.go",
		"err := h.publisher.waitIdle(ctx)\n", "err := ctx.Err()\n"},
	{"a failed release consumes its letters", "internal/pipeline/publisher.go",
		"if err == nil {\n\t\tr.Acknowledged()", "if r.Acknowledged(); err == nil {"},
	{"the proof misses events that join a parked entry", "internal/evidence/parked.go",
		"case e.Last == old.Last && e.Events == old.Events:", "case e.Last >= old.Last:"},
	{"a snapshot's cursor is one row ahead", "source/internal/snapshot/batcher.go",
		"b.cursor.advance(b.lastKey.values(), b.read, b.skipped)", "b.cursor.advance(key.values(), b.read, b.skipped)"},
	{"recover omits rows committed before the new slot", "internal/accounting/recovery/table_stream.go",
		"return s.Replaced && !logged.Contains(table, id), nil", "return false, nil"},
}

// apply returns the path of the bug's file, and its text with the bug.
func (b bug) apply(t *testing.T) (path, text string) {
	path, err := filepath.Abs(filepath.Join("..", "..", "..", b.file))
	if err != nil {
		t.Fatal(err)
	}
	original, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if n := strings.Count(string(original), b.correct); n != 1 {
		t.Fatalf("%s contains %q %d times; update the bug to match the code", b.file, b.correct, n)
	}
	return path, strings.Replace(string(original), b.correct, b.wrong, 1)
}

var firstViolation = regexp.MustCompile(`seed \d+ violates .{1,120}`)

func TestEveryBugStillApplies(t *testing.T) {
	for _, b := range bugs {
		t.Run(b.name, func(t *testing.T) { b.apply(t) })
	}
}

func TestPlantedBugs(t *testing.T) {
	if !*plant {
		t.Skip("each bug needs a build, so only make simulate-bugs runs this")
	}
	for _, b := range bugs {
		t.Run(b.name, func(t *testing.T) {
			path, text := b.apply(t)
			t.Parallel()
			dir := t.TempDir()
			planted, overlay := filepath.Join(dir, "planted.go"), filepath.Join(dir, "overlay.json")
			replacements, _ := json.Marshal(map[string]any{"Replace": map[string]string{path: planted}})
			for name, content := range map[string][]byte{planted: []byte(text), overlay: replacements} {
				if err := os.WriteFile(name, content, 0o600); err != nil {
					t.Fatal(err)
				}
			}
			out, err := exec.Command("go", "test", "-overlay", overlay, "-vet=off", "-ldflags=-s", "-count=1", "-run", "^TestSimulation$", ".").CombinedOutput()
			if found := firstViolation.Find(out); found != nil {
				t.Logf("caught: %s", found)
			} else {
				t.Errorf("not caught (%v):\n%.2000s", err, out)
			}
		})
	}
}
