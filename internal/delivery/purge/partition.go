package purge

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
)

// This file implements --drop-partitions. A partition with 1000 rows is dropped if all are old and proven delivered.
// A digest of those rows lets the source check, under its lock, that the partition has no others. If one row must be
// kept, the other 999 are deleted and the partition stays.

// purgePartition drops a partition, or else deletes its proven rows and returns why it was kept. whyKept is "" if the
// partition was dropped. After an error, whyKept is still worth reporting.
func (r *run) purgePartition(ctx context.Context, t *target, p source.Partition) (whyKept string, err error) {
	// p.Keep is the source's reason never to drop the partition. With an archive, the partition must be emptied before
	// it is dropped, because only a DELETE copies rows to the archive.
	mayDropWithRows := p.Keep == "" && r.ArchiveTo == ""
	if mayDropWithRows {
		proven, allProven, err := r.provePartition(ctx, t, p)
		if err != nil {
			return "", err
		}
		if allProven {
			whyKept, err := r.drop(ctx, t, p, proven)
			if err != nil {
				return whyKept, err
			}
			dropped := whyKept == ""
			nothingToDelete := proven.Rows == 0
			if dropped || nothingToDelete {
				return whyKept, nil
			}
			// The source could not confirm the digest: the partition has other rows, or is too large to check within
			// the time limit of the lock. Delete the proven rows, and try again.
		}
	}

	remaining, err := r.purgeRows(ctx, t, p.Name)
	switch {
	case err != nil:
		return p.Keep, err
	case p.Keep != "":
		return p.Keep, nil
	case remaining > 0:
		return "it holds rows that must be kept", nil
	}
	return r.drop(ctx, t, p, source.Digest{}) // the digest of no rows
}

// provePartition returns the digest of a partition's old, proven rows, and whether those are all of its old rows.
func (r *run) provePartition(ctx context.Context, t *target, p source.Partition) (_ source.Digest, all bool, _ error) {
	var proven source.Digest
	kept := Counts{}
	err := r.forEachWindow(ctx, t, p.Name, kept, func(rows []source.Candidate) error {
		for _, row := range rows {
			proven.Add(row)
		}
		return nil
	})
	if err != nil {
		return source.Digest{}, false, err
	}
	return proven, len(kept) == 0, nil
}

// drop drops a partition that holds exactly the proven rows, or returns why it did not. A lock timeout ends the run,
// because the application's inserts may wait during every further attempt.
func (r *run) drop(ctx context.Context, t *target, p source.Partition, proven source.Digest) (whyKept string, _ error) {
	var err error
	if !r.DryRun {
		if err := r.announce(ctx); err != nil { // records the purge in the checkpoint store
			return "", err
		}
		err = t.DropPartition(ctx, p, proven)
	}
	switch {
	case errors.Is(err, source.ErrLockTimeout):
		return "the table is in use", tableInUse(t, p, err)
	case errors.Is(err, source.ErrPartitionChanged):
		return "it holds rows that are too young, or that changed after they were proven", nil
	case err == nil:
		t.result.Deleted += proven.Rows
	}
	return "", err
}

// tableInUse explains the lock timeout of a drop. The source's fault, if there is one, names the session.
func tableInUse(t *target, p source.Partition, err error) error {
	found := fmt.Sprintf("table %s is in use by another session", t.Table())
	advice := ""
	if f := fault.As(err); f != nil {
		found = f.Found
		advice = f.Fix
	}
	const fix = "No data is at risk. Run the command again when that session's transaction has ended, or now without --drop-partitions, which does not lock the table. "
	return &fault.Error{
		Code:  fault.CodeNotReached,
		Exit:  fault.ExitFailure,
		Fix:   strings.TrimSpace(fix + advice),
		Found: fmt.Sprintf("%s, so partition %s was not dropped", found, p.Name),
	}
}
