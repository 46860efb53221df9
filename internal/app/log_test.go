package app

import (
	"errors"
	"strings"
	"testing"

	"go.uber.org/zap"
)

func TestConsoleLogPutsProseOnLinesThatCanBePasted(t *testing.T) {
	t.Parallel()
	const statement = `ALTER PUBLICATION "x" ADD TABLE "outbox"`
	for want, fields := range map[string][]zap.Field{
		"m\t{\"name\": \"shop\", \"table\": \"outbox\"}\n    Publication \"x\" lacks it.\n    As its owner:\n      " + statement + ";\n": {
			zap.String("table", "outbox"), zap.String("found", `publication "x" lacks it`), zap.String("fix", "as its owner: "+statement),
		},
		"m\t{\"name\": \"shop\"}\n    Dial \"db\": refused.\n    Wait.\n    Run:\n      outboxd check\n": {
			zap.Error(errors.New(`dial "db": refused`)), zap.Strings("fix", []string{"wait", "run `outboxd check`"}),
		},
		"\"exit\": 3}\n    Publishing stopped: the slot is gone (position_lost).\n    Nothing is lost.\n    Run:\n      outboxd recover\n": {
			zap.String("code", "position_lost"), zap.String("found", "the slot is gone"),
			zap.String("fix", "Run `outboxd recover`. Nothing is lost."), zap.Int("exit", 3),
		},
	} {
		var out strings.Builder
		NewLogger(&out, "info", "console").With(zap.String("name", "shop")).Warn("m", fields...)
		if !strings.HasSuffix(out.String(), want) {
			t.Errorf("got:\n%swant it to end with:\n%s", &out, want)
		}
	}
}
