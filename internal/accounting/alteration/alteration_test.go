package alteration

import (
	"strings"
	"testing"
	"testing/synctest"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/internal/base/expect"
)

func TestRowsAreRecordedBetweenWarnings(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		core, logs := observer.New(zap.WarnLevel)
		var recorded []string
		w := &Watcher{Log: zap.New(core), Record: func(_ string, ids [][]byte) { recorded = append(recorded, string(ids[0])) }}
		w.Altered("outbox", [][]byte{[]byte("1")})
		w.Altered("outbox", [][]byte{[]byte("2")})
		expect.Equal(t, "recorded rows", strings.Join(recorded, " "), "1 2")
		expect.Equal(t, "warnings", logs.Len(), 1)
	})
}
