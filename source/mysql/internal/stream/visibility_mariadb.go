package stream

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/visibility"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/txn"
)

const checkpointScanInterval = 100 * time.Millisecond

// commitPositionProof is MariaDB's visibilityProof. MariaDB's GTID variables advance as soon as a transaction is
// logged, so they prove nothing. It uses the commit position instead, the status variable Binlog_snapshot_position.
//
// MariaDB commits transactions in groups. A group moves the commit position to its own end, and commits in the storage
// engines, both under one lock (LOCK_commit_ordered). SHOW STATUS takes that lock too. So if a group has set the
// position that SHOW STATUS returns, everything before it is visible. There are two complications:
//
//   - The server also sets the position when it starts a new file, and when it writes a checkpoint event. That can move
//     it past a group that is logged but not yet committed. A file's last checkpoint event is the one that names the
//     file itself, so any position after that event was set by a group. findCheckpoint searches for the event.
//   - XA COMMIT reaches the storage engines only after it has set the position. XA RECOVER lists it until then.
//
// "Checkpoint" here means MariaDB's Binlog_checkpoint event, not outboxd's checkpoint.
type commitPositionProof struct {
	client  *client.Client
	decoder *txn.Decoder

	// The current batch.
	target     binlog.Coordinates   // where it ends
	xa         []string             // IDs of the XA transactions that it commits
	first      *client.CommitStatus // the first sample of the server's status, or nil
	quietSince time.Time            // since when the position is at the checkpoint and no commit awaits a replica

	// Everything before visible is known to be visible, apart from XA. So most batches of a backlog need no probe.
	visible binlog.Coordinates

	// The search of the binlog for a file's last Binlog_checkpoint event.
	search    client.CheckpointSearch
	scannedAt time.Time
	scannedTo binlog.Coordinates // the position that caused the last scan
}

func newCommitPositionProof(c *client.Client, dec *txn.Decoder) *commitPositionProof {
	p := &commitPositionProof{client: c, decoder: dec}
	dec.OnXACommit = func(id string) { p.xa = append(p.xa, id) }
	return p
}

func (p *commitPositionProof) expect(b source.Batch) bool {
	progress := p.decoder.Progress()
	p.target = progress.Committed
	p.first = nil
	p.quietSince = time.Time{}
	if b.Position == "" { // the end of a large transaction may not have been read; any offset within it will do
		p.target = progress.Read
	}
	return p.targetIsVisible() && len(p.xa) == 0
}

// targetIsVisible reports whether the current batch is known to be visible, apart from its XA transactions.
func (p *commitPositionProof) targetIsVisible() bool { return !p.visible.Before(p.target) }

func (p *commitPositionProof) probe(ctx context.Context, q *client.Session) (bool, error) {
	querying, cancel := context.WithTimeout(ctx, visibility.QueryTimeout)
	defer cancel()
	if !p.targetIsVisible() {
		status, err := q.CommitStatus(querying)
		if err != nil {
			return false, err
		}
		batchVisible := p.applySample(status, time.Now())
		if !batchVisible {
			return false, p.findCheckpoint(ctx, status.At)
		}
	}
	if len(p.xa) == 0 {
		return true, nil
	}

	// Keep waiting for those of the batch's XA transactions that the server still lists as prepared.
	prepared, err := q.PreparedXA(querying)
	if err != nil {
		return false, err
	}
	p.xa = slices.DeleteFunc(p.xa, func(id string) bool { return !slices.Contains(prepared, id) })
	return len(p.xa) == 0, nil
}

// applySample advances p.visible as far as a sample of the server's status allows, and reports whether it has reached
// the target. Say that the batch ends at offset 500, and the file's last checkpoint event at 540:
//
//   - A sample at 500, or at 900 once that event was found, was set by a commit. Everything before it is visible.
//   - A sample at 540 was set by the event, which may have overtaken the commit. The batch is visible once two more
//     groups have been logged, or once no commit has waited for a replica for client.CommitSettleTime.
func (p *commitPositionProof) applySample(status client.CommitStatus, now time.Time) (batchVisible bool) {
	if p.first == nil {
		p.first = &status
	}
	checkpointFound := p.search.Done(status.At.File)
	atCheckpoint := checkpointFound && uint32(status.At.Offset) == p.search.End // End is modulo 2^32
	awayFromCheckpoint := checkpointFound && !atCheckpoint
	p.trackQuietTime(atCheckpoint && !status.AwaitsReplica, now)

	setByCommit := status.At == p.target || awayFromCheckpoint
	twoMoreGroups := status.Groups >= p.first.Groups+2
	quietLongEnough := !p.quietSince.IsZero() && now.Sub(p.quietSince) >= client.CommitSettleTime
	switch {
	case setByCommit:
		p.advance(status.At)
	case twoMoreGroups:
		// At most two groups are ever logged and not yet committed, so the batch's group is no longer among them.
		p.advance(p.target)
	case quietLongEnough:
		// A commit that the event had overtaken would have finished by now, and moved the position back to its own end.
		// An idle server offers no better sign.
		p.advance(status.At)
	}
	return p.targetIsVisible()
}

// trackQuietTime sets quietSince to the time of the first in an unbroken series of quiet samples.
func (p *commitPositionProof) trackQuietTime(quiet bool, now time.Time) {
	if !quiet {
		p.quietSince = time.Time{}
	} else if p.quietSince.IsZero() {
		p.quietSince = now
	}
}

func (p *commitPositionProof) advance(to binlog.Coordinates) {
	if p.visible.Before(to) {
		p.visible = to
	}
}

// findCheckpoint continues the search for the last Binlog_checkpoint event in the file of a position, if that can help.
func (p *commitPositionProof) findCheckpoint(ctx context.Context, at binlog.Coordinates) error {
	if at.Before(p.target) || p.search.Done(at.File) {
		return nil
	}
	unchanged := at == p.scannedTo // a new checkpoint event would have moved the position
	if unchanged || time.Since(p.scannedAt) < checkpointScanInterval {
		return nil
	}

	if err := p.search.Continue(ctx, p.client, at.File); err != nil {
		// The cause is not wrapped, because the stream would take it for an error of its own dump.
		return errors.New("search the binlog for a checkpoint event: " + err.Error())
	}
	p.scannedAt = time.Now()
	p.scannedTo = at
	p.advance(binlog.FileStart(p.search.Oldest)) // the files before the one that the event names are fully committed
	return nil
}
