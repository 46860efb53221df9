package maintenance

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// partition is a partition together with its subpartitions, which can only be dropped with it.
type partition struct{ name, method, expression, bound string }

// key identifies a partition by its name and definition, so that DropPartition notices if it has been redefined.
func (p partition) key() string {
	return strings.Join([]string{p.name, p.method, p.expression, p.bound}, " ")
}

// Partitions lists the partitions, and says of each why it must be kept, unless it can receive no new rows.
func (t *maintained) Partitions(ctx context.Context, olderThan time.Duration) ([]database.Partition, error) {
	all, err := t.partitions(ctx)
	if err != nil {
		return nil, t.explain(err, "read", t.Grants())
	}
	var listed []database.Partition
	for i, p := range all {
		keep, err := t.whyKeep(ctx, p, i == len(all)-1, olderThan)
		if err != nil {
			return nil, t.explain(err, "read", t.Grants())
		}
		listed = append(listed, database.Partition{Name: p.name, Keep: keep, Key: p.key()})
	}
	return listed, nil
}

// partitions returns the partitions in order.
func (t *maintained) partitions(ctx context.Context) (all []partition, err error) {
	const query = "SELECT PARTITION_NAME, PARTITION_METHOD, PARTITION_EXPRESSION, PARTITION_DESCRIPTION FROM information_schema.PARTITIONS" +
		ofTable + " AND PARTITION_NAME IS NOT NULL ORDER BY PARTITION_ORDINAL_POSITION"
	r, err := t.q.Query(ctx, query, t.name.Schema, t.name.Name)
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

// The server can only lock the whole table, so the application waits while a partition's rows are compared. A trial
// without the lock shows whether that will be brief.
const (
	trialTimeout   = time.Second
	compareTimeout = 2 * time.Second
)

// The errors for a statement that exceeded its time limit.
const (
	mysqlTimeout   = 3024
	mariaDBTimeout = 1969
)

// DropPartition drops p if it still holds exactly the proven rows.
func (t *maintained) DropPartition(ctx context.Context, p database.Partition, proven database.Digest) error {
	if p.Keep != "" {
		return fmt.Errorf("partition %s cannot be dropped: %s", p.Name, p.Keep)
	}
	if err := t.compare(ctx, p, proven, trialTimeout); err != nil {
		return t.explainDrop(err)
	}
	return t.withTableLock(ctx, func() error {
		if err := t.compare(ctx, p, proven, compareTimeout); err != nil {
			return err
		}
		if err := t.preserveCounter(ctx); err != nil {
			return err
		}
		return t.exec(ctx, fmt.Sprintf("ALTER TABLE %s DROP PARTITION %s", t.name, sqltext.QuoteName(p.Name)))
	})
}

// compare returns database.ErrPartitionChanged unless the digest of p's rows equals proven. If the query exceeds the
// timeout, the error says that the partition is too large.
func (t *maintained) compare(ctx context.Context, p database.Partition, proven database.Digest, timeout time.Duration) error {
	all, err := t.partitions(ctx)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(all, func(found partition) bool { return found.key() == p.Key })
	if i < 0 || i == len(all)-1 { // it is gone or redefined, or has become the last one, which is always kept
		return database.ErrPartitionChanged
	}

	rows, err := t.query(ctx, fmt.Sprintf("%sCOUNT(*), SUM(%s) FROM %s PARTITION (%s)",
		t.server.SelectWithin(timeout), t.fingerprint(), t.name, sqltext.QuoteName(p.Name)))
	switch client.ErrorCode(err) {
	case mysqlTimeout, mariaDBTimeout:
		return maintain.TooLargeError(p.Name)
	case mysql.ER_UNKNOWN_PARTITION: // dropped since it was listed above
		return database.ErrPartitionChanged
	}
	if err != nil {
		return err
	}

	current := database.Digest{Rows: int64(parseUint(rows[0][0])), Sum: parseUint(rows[0][1])}
	if current != proven {
		return database.ErrPartitionChanged
	}
	return nil
}

// preserveCounter stores the AUTO_INCREMENT counter in every partition. The server derives it from the partitions that
// remain, so it would otherwise issue the ids of a dropped partition again, and consumers would discard those events.
func (t *maintained) preserveCounter(ctx context.Context) error {
	next, err := t.q.TableProperty(ctx, t.name, "CAST(AUTO_INCREMENT AS CHAR)")
	if err != nil {
		return err
	}
	if next == "" { // the table has no counter
		return nil
	}
	return t.exec(ctx, fmt.Sprintf("ALTER TABLE %s AUTO_INCREMENT = %s, ALGORITHM = INPLACE", t.name, next))
}

// explainDrop translates the error, which may be nil, of a step in dropping a partition. If a privilege is missing, the
// result lists the grants that dropping needs.
func (t *maintained) explainDrop(err error) error {
	grants := []string{
		t.grant("SELECT, ALTER, DROP", t.name),
		fmt.Sprintf("GRANT LOCK TABLES ON %s.* TO %s;", sqltext.QuoteName(t.name.Schema), t.account),
	}
	if !t.server.MariaDB {
		grants = append(grants, t.metadataLockGrants()...)
	}
	return t.explain(err, "drop a partition of", grants)
}
