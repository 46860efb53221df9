package maintenance

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// partition is a partition together with its subpartitions, which can only be dropped with it.
type partition struct{ name, method, expression, bound string }

func (p partition) key() string {
	return strings.Join([]string{p.name, p.method, p.expression, p.bound}, " ")
}

// partitions returns the partitions in order.
func (t *maintained) partitions(ctx context.Context) (all []partition, err error) {
	r, err := t.q.Query(ctx, `SELECT PARTITION_NAME, PARTITION_METHOD, PARTITION_EXPRESSION, PARTITION_DESCRIPTION FROM information_schema.PARTITIONS`+
		ofTable+" AND PARTITION_NAME IS NOT NULL ORDER BY PARTITION_ORDINAL_POSITION", t.name.Schema, t.name.Name)
	if err != nil {
		return nil, err
	}
	for i := range r.RowNumber() {
		all = append(all, partition{r.Text(i, 0), r.Text(i, 1), r.Text(i, 2), r.Text(i, 3)})
	}
	return slices.Compact(all), nil
}

func (t *maintained) Partitions(ctx context.Context, olderThan time.Duration) ([]source.Partition, error) {
	all, err := t.partitions(ctx)
	if err != nil {
		return nil, t.explain(err, "read", t.Grants())
	}
	var listed []source.Partition
	for i, p := range all {
		keep, err := t.keep(ctx, p, i == len(all)-1, olderThan)
		if err != nil {
			return nil, t.explain(err, "read", t.Grants())
		}
		listed = append(listed, source.Partition{Name: p.name, Keep: keep, Key: p.key()})
	}
	return listed, nil
}

// increasing matches the partition expressions that grow with their column.
var increasing = regexp.MustCompile("(?i)^(?:(?:floor|to_days|to_seconds|unix_timestamp|year)\\()*`?([^`(),]+)`?\\)*$")

// keep returns source.Partition.Keep.
func (t *maintained) keep(ctx context.Context, p partition, last bool, olderThan time.Duration) (string, error) {
	var c column
	if m := increasing.FindStringSubmatch(p.expression); m != nil && strings.HasPrefix(p.method, "RANGE") {
		c = t.column(m[1])
	}
	from := t.name.String() // a row after the range shows that the counter has passed it
	switch {
	case !c.isTime() && !c.autoIncrement:
		return maintain.KeepNotRange, nil
	case p.bound == "MAXVALUE":
		return maintain.KeepUnbounded, nil
	case last:
		return maintain.KeepLast, nil
	case c.isTime():
		now, err := t.now(ctx, c, maintain.PartitionAge(olderThan))
		if err != nil {
			return "", err
		}
		from = fmt.Sprintf("(SELECT TIMESTAMP '%s' AS %s) cutoff", now.Add(-maintain.PartitionAge(olderThan)).Format(time.DateTime), c.quoted())
	}
	rows, err := t.query(ctx, fmt.Sprintf("SELECT 1 FROM %s WHERE %s >= %s LIMIT 1", from, p.expression, p.bound))
	if err != nil || len(rows) == 0 {
		return maintain.KeepOpen, err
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

func (t *maintained) DropPartition(ctx context.Context, p source.Partition, proven source.Digest) error {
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

// compare returns source.ErrPartitionChanged unless it finds, within the timeout, that p holds exactly the proven rows.
func (t *maintained) compare(ctx context.Context, p source.Partition, proven source.Digest, timeout time.Duration) error {
	all, err := t.partitions(ctx)
	if i := slices.IndexFunc(all, func(found partition) bool { return found.key() == p.Key }); i < 0 || i == len(all)-1 {
		return cmp.Or(err, source.ErrPartitionChanged)
	}
	limited := fmt.Sprintf("SELECT /*+ MAX_EXECUTION_TIME(%d) */", timeout.Milliseconds())
	if t.server.MariaDB {
		limited = fmt.Sprintf("SET STATEMENT max_statement_time = %g FOR SELECT", timeout.Seconds())
	}
	rows, err := t.query(ctx, fmt.Sprintf("%s COUNT(*), SUM(%s) FROM %s PARTITION (%s)", limited, t.fingerprint(), t.name, sqltext.QuoteName(p.Name)))
	switch code := client.ErrorCode(err); {
	case code == mysqlTimeout, code == mariaDBTimeout:
		return maintain.TooLargeError(p.Name)
	case code == mysql.ER_UNKNOWN_PARTITION: // dropped since it was listed above
		return source.ErrPartitionChanged
	case err != nil:
		return err
	}
	if (source.Digest{Rows: int64(parseUint(rows[0][0])), Sum: parseUint(rows[0][1])}) != proven {
		return source.ErrPartitionChanged
	}
	return nil
}

// preserveCounter stores the AUTO_INCREMENT counter in every partition. The server derives it from the partitions that
// remain, so it would otherwise issue the ids of a dropped partition again, and consumers would discard those events.
func (t *maintained) preserveCounter(ctx context.Context) error {
	next, err := t.q.TableProperty(ctx, t.name, "CAST(AUTO_INCREMENT AS CHAR)")
	if err != nil || next == "" {
		return err
	}
	return t.exec(ctx, fmt.Sprintf("ALTER TABLE %s AUTO_INCREMENT = %s, ALGORITHM = INPLACE", t.name, next))
}
