package chaos

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// history prints the steps of a run. Its file has them too, merged with the logs of all outboxd processes.
type history struct {
	t       *testing.T
	service string
	path    string
	file    *os.File
	start   time.Time
}

func newHistory(t *testing.T, service string, seed uint64) *history {
	h := &history{t: t, service: service, start: time.Now()}
	var err error
	if h.path, err = filepath.Abs(filepath.Join(*logsFlag, fmt.Sprintf("%s-%d.log", service, seed))); err == nil {
		err = os.MkdirAll(*logsFlag, 0o755)
	}
	if err == nil {
		h.file, err = os.Create(h.path)
	}
	if err != nil {
		t.Fatalf("create the log: %v", err)
	}
	t.Cleanup(func() { _ = h.file.Close() })
	h.printf("seed %d, duration %v, log %s", seed, *durationFlag, h.path)
	return h
}

func (h *history) printf(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	fmt.Fprintf(h.t.Output(), "%s %s %s\n", time.Now().UTC().Format("15:04:05.0"), h.service, text)
	h.record("chaos", text)
}

// record writes to the file only. It is safe for concurrent use.
func (h *history) record(who, text string) {
	fmt.Fprintf(h.file, "%s %s: %s\n", time.Now().UTC().Format("15:04:05.000"), who, text)
}
