package app

import (
	"context"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/internal/base/timers"
	"github.com/outboxd/outboxd/internal/pipeline"
)

var (
	// searchInterval separates two searches for unlogged rows.
	searchInterval = timers.ChooseForSearch(5*time.Minute, time.Second)
	// firstSearchDelay keeps the first search of a stream from competing with its start.
	firstSearchDelay = timers.ChooseForSearch(30*time.Second, 500*time.Millisecond)
)

// isPublishing reports whether the stream is open and reads all rows of every table from the log.
func (conn *Connector) isPublishing() bool {
	s := conn.engine.Status()
	return s.State == pipeline.Active && len(s.Tenants) == 0 && conn.positions.SnapshotProgress() == nil
}

// watchUnlogged searches for rows that the log lacks, until ctx ends. Publishing does not wait for it.
func (conn *Connector) watchUnlogged(ctx context.Context) {
	var searchedAt time.Time
	var searched, seen uint64 // numbers of sessions: that of the last search, and the one before the last sleep
	for retry.Sleep(ctx, firstSearchDelay) == nil {
		session := conn.engine.Status().Sessions
		isDue := time.Since(searchedAt) >= searchInterval || (session != searched && session == seen)
		if seen = session; !isDue || !conn.isPublishing() {
			continue
		}
		searchedAt, searched = time.Now(), session
		err := conn.unlogged.Search(ctx, conn.tables())
		conn.log.Debug("the search for rows that the log lacks has ended", zap.Error(err))
	}
}
