package purge

import (
	"context"
	"errors"
	"fmt"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/database"
)

// purgePartition implements --drop-partitions. A partition with 1000 rows is dropped if all are old and proven
// delivered. A digest of those rows lets the source check, under its lock, that the partition has no others. If one row
// must be kept, the other 999 are deleted, and whyKept says why the partition stays.
//
// whyKept is "" if the partition was dropped. After an error, it is still worth reporting.
func (r *run) purgePartition(ctx context.Context, t *target, p database.Partition) (whyKept string, err error) {
	// p.Keep is the source's reason never to drop the partition. With an archive, the partition must be emptied before
	// it is dropped, because only a DELETE copies rows to the archive.
	if p.Keep == "" && r.ArchiveTo == "" {
		proven, allProven, err := r.provePartition(ctx, t, p)
		if err != nil {
			return "", err
		}
		if allProven {
			whyKept, err := r.drop(ctx, t, p, proven)
			if err != nil || whyKept == "" || proven.Rows == 0 {
				return whyKept, err
			}
			// The source could not confirm the digest: the partition has other rows, or is too large to check within
			// the time limit of the lock. Delete the proven rows, and try again.
		}
	}

	remaining, err := r.purgeRows(ctx, t, p.Name)
	switch {
	case err != nil, p.Keep != "":
		return p.Keep, err
	case remaining > 0:
		return "it holds rows that must be kept", nil
	}
	return r.drop(ctx, t, p, database.Digest{}) // the digest of no rows
}

// provePartition returns the digest of a partition's old, proven rows, and whether those are all of its old rows.
func (r *run) provePartition(ctx context.Context, t *target, p database.Partition) (_ database.Digest, all bool, _ error) {
	var proven database.Digest
	kept := Counts{}
	err := r.forEachPart(ctx, t, p.Name, kept, func(rows []database.Candidate) error {
		for _, row := range rows {
			proven.Add(row)
		}
		return nil
	})
	if err != nil {
		return database.Digest{}, false, err
	}
	return proven, len(kept) == 0, nil
}

// drop drops a partition that holds exactly the proven rows, or returns why it did not. A lock timeout ends the run,
// because the application's inserts may wait during every further attempt.
func (r *run) drop(ctx context.Context, t *target, p database.Partition, proven database.Digest) (whyKept string, _ error) {
	var err error
	if !r.DryRun {
		if err := r.announce(ctx); err != nil {
			return "", err
		}
		err = t.DropPartition(ctx, p, proven)
	}
	switch {
	case errors.Is(err, database.ErrLockTimeout):
		return "the table is in use", tableInUse(t, p, err)
	case errors.Is(err, database.ErrPartitionChanged):
		return "it holds rows that are too young, or that changed after they were proven", nil
	case err == nil:
		t.result.Deleted += proven.Rows
	}
	return "", err
}

var noRisk = fault.Risk("No data is at risk.")

// tableInUse explains the lock timeout of a drop. The source's fault, if there is one, names the session.
func tableInUse(t *target, p database.Partition, err error) error {
	holder := fault.Advice{Found: fmt.Sprintf("table %s is in use by another session", t.name)}
	if f := fault.As(err); f != nil {
		holder = f.Advice
	}
	return fault.New(fault.CodeNotReached, fault.ExitFailure, nil, fmt.Sprintf("%s, so partition %s was not dropped", holder.Found, p.Name),
		fault.Do("Run the command again when that session's transaction has ended, or now without --drop-partitions, which does not lock the table."),
		holder, noRisk)
}
