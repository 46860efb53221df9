package bypass

import (
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
)

// The monitor finds the same child tables every few seconds.
func TestChildTableWarningsAreHourly(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		core, logs := observer.New(zap.WarnLevel)
		children := []catalog.ChildTable{{OID: 1, Name: "archive", ParentName: "outbox"}, {OID: 2, Name: "p1", ParentName: "outbox", Partition: true}}
		w := NewWatch(nil, nil, zap.New(core))
		for range 110 {
			w.warnOfChildren(children)
			time.Sleep(time.Minute)
		}
		problem, _ := children[0].Explain()
		if n := logs.FilterField(zap.String("found", problem)).Len(); n != 2 || logs.Len() != 4 {
			t.Errorf("%d of %d warnings in two hours, want 2 of 4: %v", n, logs.Len(), logs.All())
		}
	})
}
