package control

import (
	"math"
	"slices"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/internal/server/admin"
	"github.com/outboxd/outboxd/source"
)

// snapshotProgress returns nil unless the source is taking its initial snapshot.
func snapshotProgress(s source.Source) *source.Snapshot {
	if s, ok := s.(source.Snapshotter); ok {
		return s.Snapshot()
	}
	return nil
}

// report converts the engine's status for the HTTP server.
func report(name, version string, s pipeline.Status, snapshot *source.Snapshot, hideKeys bool, now time.Time) admin.Report {
	r := admin.Report{
		Name: name, Version: version,
		State: string(s.State), Since: s.Since, Holder: s.Holder, Err: s.Err, RetryAt: s.NextRetryAt, Snapshot: (*admin.Snapshot)(snapshot),
		ErrFromDatabase: s.ErrFromDatabase(), LeaseLost: s.LeaseLost(), InactiveSince: s.InactiveSince, Throttle: (*admin.Throttle)(s.Throttle),
		Positions: admin.Positions{
			Read: string(s.Read), Settled: string(s.Settled), Saved: string(s.Saved),
			ReadText: components.DescribePosition(s.Read), SettledText: components.DescribePosition(s.Settled), SavedText: components.DescribePosition(s.Saved),
		},
		SchemaErr: s.SchemaErr, SourceWait: (*admin.SourceWait)(s.SourceWait), Blocker: s.Blocker, BlockerFix: s.BlockerFix,
		InFlightEvents: s.InFlightEvents, InFlightBytes: s.InFlightBytes, UnsavedEvents: s.UnsavedEvents,
		OldestCommit: s.OldestCommit, Lag: s.Lag(now), CaughtUp: s.CaughtUp,
		LastReceived: s.LastRead, LastRead: s.LastRead, BatchPendingSince: s.BatchReceivedAt,
		LastDelivered: s.LastDelivered, LastSaved: s.LastSaved, SaveErr: s.SaveErr, WindowFull: s.WindowFull,
		RetainedBytes: s.Retention.Bytes, RetentionCheckedAt: s.Retention.AskedAt,
		ParkedAggregates: len(s.Parked), ParkedEvents: s.ParkedEvents, Parked: oldestParked(s.Parked, hideKeys),
		Unpublished: admin.Unpublished{Tables: s.Unpublished.Tables, Children: s.Unpublished.Children, Tenants: s.Tenants},
		EventsRead:  s.EventsRead, EventsDelivered: s.EventsDelivered, Sessions: s.Sessions,
	}
	if l := s.Retention.Limit; l != nil && !math.IsInf(l.Seconds(), 1) { // JSON has no infinity
		seconds := l.Seconds()
		r.SecondsToLimit = &seconds
	}
	if o := s.Retention.Oldest; o != nil {
		r.OldestOpen, r.OldestOpenSince = o.Name, o.Since
	}
	if o := s.OldestInFlight; o != nil {
		r.Oldest = &admin.InFlightEvent{Topic: o.Topic, ID: o.ID, Since: o.Since, Tries: o.Tries, Error: o.Err}
		if o.Partition >= 0 {
			r.Oldest.Partition = &o.Partition
		}
	}
	if p := s.Recovery; s.State == pipeline.Recovering {
		r.Recovery = &admin.Recovery{Step: p.Step, Done: p.Done, Total: p.Total, Cause: p.Cause, AdvancedAt: p.AdvancedAt}
	}
	if p := s.Paused; p != nil {
		r.Paused = &admin.Paused{By: p.By, Reason: p.Why, Since: p.At}
	}
	if w := s.StoppedAt; w != nil {
		r.StoppedAt = &admin.RejectedEvent{Table: w.Table, ID: w.ID, Transaction: w.Tx, Row: w.Row, Reason: w.Reason}
	}
	return r
}

// maxShownEntries limits the parked entries in the status.
const maxShownEntries = 20

// oldestParked returns the entries that have waited longest.
func oldestParked(all []checkpoint.Parked, hideKeys bool) (shown []admin.Parked) {
	all = slices.Clone(all)
	slices.SortStableFunc(all, func(a, b checkpoint.Parked) int { return a.Since.Compare(b.Since) })
	for _, p := range all[:min(len(all), maxShownEntries)] {
		e := admin.Parked{ID: p.ID, Topic: p.Topic, Events: p.Events, Since: p.Since, Reason: p.Reason}
		if hideKeys && p.Key != nil {
			e.ID = ""
		}
		shown = append(shown, e)
	}
	return shown
}
