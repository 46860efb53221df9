package app

import (
	"errors"
	"strings"
	"testing"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/display"
)

func TestConsoleLogPutsProseOnLinesThatCanBePasted(t *testing.T) {
	t.Parallel()
	const statement = `ALTER PUBLICATION "x" ADD TABLE "outbox"`
	lost := fault.New(fault.CodePositionLost, fault.ExitPosition, errors.New("42704"), "the slot is gone", fault.Risk("Nothing is lost."), fault.Run("", "outboxd recover"))
	for want, fields := range map[string][]zap.Field{
		"m\t{\"name\": \"shop\", \"table\": \"outbox\"}\n    Publication \"x\" lacks it.\n    As its owner:\n      " + statement + ";\n": {
			zap.String("table", "outbox"), zap.String("found", `publication "x" lacks it`), zap.Stringer("fix", fault.SQL("As its owner:", statement)),
		},
		"m\t{\"name\": \"shop\"}\n    Dial \"db\": refused.\n    Wait; `outboxd check` says more.\n": {
			zap.Error(errors.New("dial \"db\":" + strings.Repeat("\n\trefused", 2))), zap.String("fix", "Wait; `outboxd check` says more."),
		},
		"\"exit\": 3}\n    Publishing stopped: the slot is gone (position_lost).\n    Cause: 42704.\n    Nothing is lost.\n    Run:\n      outboxd recover\n": {
			zap.String("code", lost.Code), zap.String("found", lost.Summary()), zap.Stringer("fix", display.OfStop(lost).Advice), zap.Int("exit", 3),
		},
	} {
		var out strings.Builder
		NewLogger(&out, "info", "console").With(zap.String("name", "shop")).Warn("m", fields...)
		if !strings.Contains(out.String(), want) {
			t.Errorf("got:\n%swant it to contain:\n%s", &out, want)
		}
	}
}
