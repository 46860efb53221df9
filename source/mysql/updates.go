package mysql

import "github.com/outboxd/outboxd/internal/contract/capability"

// watchUpdates implements capability.Source.WatchUpdates.
func (s *shared) watchUpdates(watcher capability.UpdateWatcher) {
	s.reader.decoder.Updates = watcher
	s.snapshots.reader = s.reader
}
