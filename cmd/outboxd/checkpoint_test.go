package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/checkpoint/file"
)

const encodedPosition = "pg1?system=7&timeline=1&database=shop&slot=orders&publication=2&lsn=0/1A2B3C8"

func TestCheckpointShowPrintsBothFormsOfThePosition(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "checkpoint")
	if err := file.New(path, "orders").Save(t.Context(), checkpoint.Checkpoint{Name: "orders", Position: encodedPosition}); err != nil {
		t.Fatal(err)
	}
	environ := env(t, "OUTBOXD_NAME=orders", "OUTBOXD_CHECKPOINT=file:"+path)
	if _, stdout, stderr := run(t, environ, "checkpoint", "show"); !strings.Contains(stdout, "position  "+encodedPosition+"\nreadable  0/1A2B3C8\n") {
		t.Errorf("%s%s", stdout, stderr)
	}
	var got struct{ Position, PositionText string }
	_, stdout, _ := run(t, environ, "checkpoint", "show", "--json")
	if err := json.Unmarshal([]byte(stdout), &got); err != nil || got.Position != encodedPosition || got.PositionText != "0/1A2B3C8" {
		t.Errorf("%s, %v", stdout, err)
	}
}

func TestCheckpointShowWithMissingOrDamagedFile(t *testing.T) {
	t.Parallel()
	environ := env(t)
	code, stdout, _ := run(t, environ, "checkpoint", "show")
	if code != 0 || !strings.Contains(stdout, "no checkpoint has been saved") {
		t.Errorf("exit %d, %s", code, stdout)
	}
	if code, stdout, stderr := run(t, environ, "--env-file", writeFile(t, ""), "checkpoint", "show", "--json"); code != 0 || strings.TrimSpace(stdout) != "null" {
		t.Errorf("flag before the command: exit %d, %s%s", code, stdout, stderr)
	}
	if code, stdout, _ = run(t, environ, "checkpoint", "show", "--json"); code != 0 || strings.TrimSpace(stdout) != "null" {
		t.Errorf("exit %d, %s", code, stdout)
	}
	_, path, _ := strings.Cut(environ[2], "file:")
	if err := os.WriteFile(path, []byte("torn"), 0o600); err != nil {
		t.Fatal(err)
	}
	code, _, stderr := run(t, environ, "checkpoint", "show")
	if last := lastLine(t, stderr); code != 3 || last["code"] != "checkpoint_unreadable" {
		t.Errorf("exit %d, %v", code, last)
	}
}
