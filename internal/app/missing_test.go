package app

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/source/database"
)

// noteStore counts how often its loss note is loaded.
type noteStore struct {
	text  atomic.Pointer[string]
	loads atomic.Int64
}

func (s *noteStore) LoadLossNote(context.Context) (string, error) {
	s.loads.Add(1)
	return *s.text.Load(), nil
}

func (s *noteStore) SaveLossNote(_ context.Context, text string) error {
	s.text.Store(&text)
	return nil
}

func TestMissingWatchReadsTheNoteOnlyDuringAnAlarm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &noteStore{}
		store.text.Store(new(""))
		var state atomic.Value
		state.Store(pipeline.Active)
		w := &missingWatch{
			status:  func() pipeline.Status { return pipeline.Status{State: state.Load().(pipeline.State)} },
			ledger:  func() *evidence.State { return &evidence.State{} },
			note:    store,
			givenUp: func(*evidence.Losses) {},
			log:     zap.NewNop(),
			woken:   make(chan struct{}, 1),
		}
		go w.run(t.Context())
		loadsInADay := func() int64 {
			synctest.Wait()
			before := store.loads.Load()
			time.Sleep(24*time.Hour + time.Second)
			synctest.Wait()
			return store.loads.Load() - before
		}
		w.wake()
		expect.Equal(t, "loads of a healthy connector", loadsInADay()+store.loads.Load(), 0)

		var found evidence.Incidents
		found.Add("outbox", "orders", &database.Candidate{ID: []byte("7")})
		var losses evidence.Losses
		losses.Add(&found)
		require.NoError(t, "save as the purger", watchedNote{store, w}.SaveLossNote(t.Context(), losses.Encode()))
		expect.AtLeast(t, "loads during the alarm", loadsInADay(), 1)
		offers := w.current()
		expect.Equal(t, "alarms", len(offers), 1)

		state.Store(pipeline.Standby)
		expect.Equal(t, "loads of a standby", loadsInADay(), 0)
		expect.Equal(t, "alarms of a standby", len(w.current()), 0)
		state.Store(pipeline.Active)

		losses.GiveUp(w.ledger().Offers(&losses, w.today), offers[0].Name)
		store.text.Store(new(losses.Encode()))
		loadsInADay()
		expect.Equal(t, "alarms after the give-up", len(w.current()), 0)
		w.wake()
		expect.Equal(t, "loads after the give-up", loadsInADay(), 0)
	})
}
