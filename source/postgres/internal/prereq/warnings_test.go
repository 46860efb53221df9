package prereq

import (
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/preflight"
)

func TestWarningIsRepeatedOnlyIfItsCauseReturns(t *testing.T) {
	t.Parallel()
	core, logs := observer.New(zap.WarnLevel)
	log := zap.New(core)
	match := preflight.Warn(StandbyMatchCheck, "the names match")
	var w Warnings

	w.Log(log, match)
	w.Log(log, match)
	w.Log(log, preflight.Warn("pg.partitions", "another problem"))
	expect.Equal(t, "lines for two problems", logs.Len(), 2)

	w.Clear(StandbyMatchCheck)
	w.Log(log, match)
	expect.Equal(t, "lines after one has returned", logs.Len(), 3)
}
