package postgres

import (
	"context"
	"fmt"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// A query of an outbox table also returns the rows of its inheritance children and partitions. The stream does not
// deliver all of those: it omits inheritance children, and foreign and unlogged partitions. Such a table is called an
// unpublished child. This file warns of them, and of rows in default partitions.

// explainChild describes an unpublished child, with a fix that loses none of its rows. hasRows is also true if the
// child cannot be read.
func explainChild(
	ctx context.Context,
	db *catalog.Conn,
	child catalog.ChildTable,
) (problem, fix string, hasRows bool, err error) {
	problem, fix = child.Explain()
	hasRows, err = db.MayHaveRows(ctx, child)
	if err != nil {
		return "", "", false, err
	}
	if !hasRows {
		return problem, fix, false, nil
	}
	fix, err = db.RescueChild(ctx, child)
	return problem + ", and it has rows or cannot be read", fix, true, err
}

// checkChildren returns a result for each unpublished child. It is a warning if the child is empty, and otherwise has
// the status withRows.
func (c *checker) checkChildren(
	ctx context.Context,
	db *catalog.Conn,
	withRows preflight.Status,
) (results []preflight.Result) {
	const id = "pg.inheritance"
	children, err := db.UnpublishedChildren(ctx, c.tables.All(), c.tables.Configured())
	if err != nil {
		return []preflight.Result{preflight.Failed(id, err)}
	}
	for _, child := range children {
		problem, fix, hasRows, err := explainChild(ctx, db, child)
		if err != nil {
			return append(results, preflight.Failed(id, err))
		}
		result := warning(id, problem, fix)
		if hasRows {
			result.Status = withRows
		}
		results = append(results, result)
	}
	return results
}

// rejectChildrenWithRows prevents a recovery after which rows would still be unpublished.
func (r *restarter) rejectChildrenWithRows(ctx context.Context, db *catalog.Conn) error {
	children, err := db.UnpublishedChildren(ctx, r.tables.All(), r.tables.Configured())
	if err != nil {
		return err
	}
	var problems, fixes []string
	for _, child := range children {
		problem, fix, hasRows, err := explainChild(ctx, db, child)
		if err != nil {
			return err
		}
		if hasRows {
			problems = append(problems, problem)
			fixes = append(fixes, fix)
		}
	}
	if len(problems) == 0 {
		return nil
	}
	return fault.Config(fault.CodeTableUnusable, strings.Join(fixes, "; "), nil,
		"%s; nothing was changed", strings.Join(problems, "; "))
}

// defaultPartitionWarning describes the risk of moving rows out of a default partition.
func defaultPartitionWarning(p catalog.Partition) preflight.Result {
	return warning("pg.partitions",
		fmt.Sprintf("default partition %s of %s has rows; they are published, but moving them to another partition, as pg_partman's partition_data_proc does, publishes them again after later events",
			p.Table(), p.Root()),
		"create partitions ahead of time, and purge or move these rows as in docs/connect/postgres.md#default-partitions")
}

// checkDefaultPartitions returns a warning for each default partition that has rows.
func (c *checker) checkDefaultPartitions(ctx context.Context, db *catalog.Conn) (results []preflight.Result) {
	filled, err := db.FilledDefaultPartitions(ctx, c.tables.All(), nil) // nil: omit none
	if err != nil {
		return []preflight.Result{warning("pg.partitions", err.Error(), "run outboxd check again")}
	}
	for _, p := range filled {
		results = append(results, defaultPartitionWarning(p))
	}
	return results
}

// rejectUnpublishedChildren prevents a first start that would skip the rows of child tables.
func rejectUnpublishedChildren(ctx context.Context, db *catalog.Conn, tables, configured []pgsql.Table) error {
	children, err := db.UnpublishedChildren(ctx, tables, configured)
	if err != nil {
		return err
	}
	if len(children) == 0 {
		return nil
	}
	problems := make([]string, len(children))
	fixes := make([]string, len(children))
	for i, child := range children {
		problems[i], fixes[i] = child.Explain()
	}
	return fault.Config(fault.CodeTableUnusable, strings.Join(fixes, "; "), nil, "%s", strings.Join(problems, "; "))
}
