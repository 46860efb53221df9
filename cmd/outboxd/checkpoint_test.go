package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/checkpoint/file"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/config"
)

const encodedPosition = "pg1?system=7&timeline=1&database=shop&slot=orders&publication=2&lsn=0/1A2B3C8"

func TestCheckpointShowPrintsBothFormsOfThePosition(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "checkpoint")
	saved := checkpoint.Checkpoint{Name: "orders", Position: encodedPosition}
	if err := file.New(path, "orders").Save(t.Context(), saved); err != nil {
		t.Fatal(err)
	}
	environ := env(t, "OUTBOXD_NAME=orders", "OUTBOXD_CHECKPOINT=file:"+path)
	invoke(t, environ, "checkpoint", "show").expectInStdout("position  " + encodedPosition + "\nreadable  0/1A2B3C8\n")
	var got struct{ Position, PositionText string }
	_, stdout, _ := run(t, environ, "checkpoint", "show", "--json")
	if err := json.Unmarshal([]byte(stdout), &got); err != nil {
		t.Fatalf("%s: %v", stdout, err)
	}
	expect.Equal(t, "position", got.Position, encodedPosition)
	expect.Equal(t, "positionText", got.PositionText, "0/1A2B3C8")
}

func TestCheckpointShowWithMissingOrDamagedFile(t *testing.T) {
	t.Parallel()
	environ := env(t)
	o := invoke(t, environ, "checkpoint", "show")
	o.expectExit(0)
	o.expectInStdout("no checkpoint has been saved")
	for _, args := range [][]string{
		{"--env-file", writeFile(t, ""), "checkpoint", "show", "--json"},
		{"checkpoint", "show", "--json"},
	} {
		o := invoke(t, environ, args...)
		o.expectExit(0)
		o.expectStdout("null\n")
	}
	_, path, _ := strings.Cut(environ[2], "file:")
	if err := os.WriteFile(path, []byte("torn"), 0o600); err != nil {
		t.Fatal(err)
	}
	o = invoke(t, environ, "checkpoint", "show")
	o.expectExit(3)
	o.expectLogged("code", "checkpoint_unreadable")
}

func TestCopyAdvisesOnlyTheNextStep(t *testing.T) {
	t.Parallel()
	topic, file := config.Checkpoint{Topic: "checkpoints"}, config.Checkpoint{Path: "move.checkpoint"}
	export := stepAfterCopy(topic, file, false)
	expect.Equal(t, "the command after an export", strings.Join(export.Commands(), ";"), "outboxd checkpoint copy --from file:move.checkpoint")
	expect.Lacks(t, "the advice after an export", export.String(), "OUTBOXD_CHECKPOINT")
	expect.Prefix(t, "with parked events", stepAfterCopy(topic, file, true).String(), "Do not move")
	expect.Prefix(t, "after an import", stepAfterCopy(topic, topic, false).String(), "Start the connector")
	expect.Prefix(t, "after a change of the store", stepAfterCopy(file, topic, false).String(), "Set OUTBOXD_CHECKPOINT=kafka:checkpoints ")
}
