package maintenance

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/maintain"
)

// This file lists the partitions of an outbox table, and decides which of them can receive no new rows, so that a purge
// may consider dropping them.

// partition is a partition together with its subpartitions, which can only be dropped with it.
type partition struct{ name, method, expression, bound string }

// key identifies a partition by its name and definition, so that DropPartition notices if it has been redefined.
func (p partition) key() string {
	return strings.Join([]string{p.name, p.method, p.expression, p.bound}, " ")
}

// partitions returns the partitions in order.
func (t *maintained) partitions(ctx context.Context) (all []partition, err error) {
	r, err := t.q.Query(ctx, "SELECT PARTITION_NAME, PARTITION_METHOD, PARTITION_EXPRESSION, PARTITION_DESCRIPTION FROM information_schema.PARTITIONS"+
		ofTable+" AND PARTITION_NAME IS NOT NULL ORDER BY PARTITION_ORDINAL_POSITION", t.name.Schema, t.name.Name)
	if err != nil {
		return nil, err
	}
	for i := range r.RowNumber() {
		all = append(all, partition{
			name:       r.Text(i, 0),
			method:     r.Text(i, 1),
			expression: r.Text(i, 2),
			bound:      r.Text(i, 3),
		})
	}
	return slices.Compact(all), nil // the catalog has a row for each subpartition
}

func (t *maintained) Partitions(ctx context.Context, olderThan time.Duration) ([]source.Partition, error) {
	all, err := t.partitions(ctx)
	if err != nil {
		return nil, t.explain(err, "read", t.Grants())
	}
	var listed []source.Partition
	for i, p := range all {
		isLast := i == len(all)-1
		keep, err := t.whyKeep(ctx, p, isLast, olderThan)
		if err != nil {
			return nil, t.explain(err, "read", t.Grants())
		}
		listed = append(listed, source.Partition{Name: p.name, Keep: keep, Key: p.key()})
	}
	return listed, nil
}

// increasing matches the partition expressions that grow with their column, such as `id` or to_days(`created_at`).
// It captures the column's name.
var increasing = regexp.MustCompile("(?i)^(?:(?:floor|to_days|to_seconds|unix_timestamp|year)\\()*`?([^`(),]+)`?\\)*$")

// whyKeep returns the reason why a partition must not be dropped, or "" if it may be. That requires a range of times or
// of AUTO_INCREMENT values which lies in the past, so that no new row can belong to it.
func (t *maintained) whyKeep(ctx context.Context, p partition, isLast bool, olderThan time.Duration) (string, error) {
	var rangeColumn column
	if match := increasing.FindStringSubmatch(p.expression); match != nil && strings.HasPrefix(p.method, "RANGE") {
		rangeColumn = t.column(match[1])
	}
	switch {
	case !rangeColumn.isTime() && !rangeColumn.autoIncrement:
		return maintain.KeepNotRange, nil
	case p.bound == "MAXVALUE":
		return maintain.KeepUnbounded, nil
	case isLast:
		return maintain.KeepLast, nil
	}

	// The range lies in the past if the partition expression has reached the partition's upper bound. For an
	// AUTO_INCREMENT column, it must have done so in some row of the table. For a time column, the server evaluates
	// the expression on a made-up row that holds the cutoff, which is the current time minus the required age.
	from := t.name.String()
	if rangeColumn.isTime() {
		age := maintain.PartitionAge(olderThan)
		now, err := t.now(ctx, rangeColumn, age)
		if err != nil {
			return "", err
		}
		cutoff := now.Add(-age).Format(time.DateTime)
		from = fmt.Sprintf("(SELECT TIMESTAMP '%s' AS %s) cutoff", cutoff, rangeColumn.quoted())
	}
	rows, err := t.query(ctx, fmt.Sprintf("SELECT 1 FROM %s WHERE %s >= %s LIMIT 1", from, p.expression, p.bound))
	if err != nil {
		return "", err
	}
	if len(rows) == 0 {
		return maintain.KeepOpen, nil // the bound has not been reached
	}
	return "", nil
}
