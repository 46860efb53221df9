package stream

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/advice"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/base/message"
	"github.com/outboxd/outboxd/internal/contract/capability"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// raiseBy is how far above the published ids the printed statement sets a counter. That statement ends a skip, and is
// recognized by its value, so this is a distance that nobody would choose who raises the counter by hand.
const raiseBy = 1013

// checkFirstRow is the decoder's txn.FirstRowCheck.
func (p *producer) checkFirstRow(ctx context.Context, row source.Row) (*fault.Error, error) {
	// The engine counts the rows of a batch before it takes the next. So once it has taken an empty one, it knows every
	// id before this row.
	if err := p.flush(); err != nil {
		return nil, err
	}
	if err := p.send(source.Batch{}); err != nil {
		return nil, err
	}
	column, highest := p.reusedID(&row)
	if highest == 0 {
		return nil, nil
	}

	name := sqltext.TableName{Schema: row.Table.Schema, Name: row.Table.Name}
	counter, others, err := p.client.Catalog().InsertedColumns(ctx, name)
	if err != nil || !strings.EqualFold(counter, column) { // the application chooses the ids, or a sequence does
		return nil, err
	}

	id := string(row.Values[row.Table.Column(column)].Data)
	raiseTo := uint64(highest) + raiseBy
	skippable := &source.SkippableError{
		ID:     row.Table.String() + ":" + id + "-" + strconv.FormatUint(raiseTo, 10),
		Table:  row.Table.String(),
		Reason: capability.ReasonReusedID,
		Behind: p.dump.Decoder.PositionSkipping(name, raiseTo),
	}
	return message.Refused(skippable,
		fmt.Sprintf("a new event of %s has the id %s, but ids up to %d were already published", row.Table, id, highest),
		advice.Detail("The table was truncated or replaced, or its AUTO_INCREMENT was lowered. Consumers that deduplicate by id would discard the new events."),
		advice.Risk("Nothing is lost. The new events have not been published."),
		advice.SQL("If the table still has their rows, give them new ids. Run this once, in one session, as the table's owner:",
			insertAgain(name, counter, others, raiseTo)...),
		advice.Run("Then skip the originals:", cmdline.SkipCommand(skippable.ID)),
		advice.Do("Or, if no consumer remembers the earlier ids, as in a test system, publish the events unchanged: set OUTBOXD_ON_REUSED_IDS=publish.")), nil
}

// insertAgain returns the statements that replace a table's rows by copies with ids from raiseTo on. The lock keeps new
// events from overtaking the copies. If the insert fails, the delete matches no row.
func insertAgain(t sqltext.TableName, counter string, others []string, raiseTo uint64) []string {
	id := sqltext.QuoteName(counter)
	quoted := make([]string, len(others))
	for i, name := range others {
		quoted[i] = sqltext.QuoteName(name)
	}
	columns := strings.Join(quoted, ", ")
	original := t.String() + " AS original"
	return []string{
		fmt.Sprintf("LOCK TABLES %s WRITE, %s READ;", t, original),
		fmt.Sprintf("ALTER TABLE %s AUTO_INCREMENT = %d;", t, raiseTo),
		fmt.Sprintf("SET @last = (SELECT MAX(%s) FROM %s);", id, t),
		fmt.Sprintf("INSERT INTO %s (%s) SELECT %[2]s FROM %s ORDER BY %s;", t, columns, original, id),
		fmt.Sprintf("DELETE FROM %s WHERE %s <= @last AND LAST_INSERT_ID() > @last;", t, id),
		"UNLOCK TABLES;",
	}
}

// skipEnd returns txn.Config.SkipUntil for a stream that begins at a position.
func skipEnd(ctx context.Context, c *client.Client, at position.Position) (end binlog.Coordinates, _ error) {
	if !position.ParseCounters(at.Counters).AnySkipped() {
		return end, nil
	}
	q, err := c.Connect(ctx)
	if err != nil {
		return end, err
	}
	defer q.Disconnect()
	return q.BinlogEnd(ctx)
}
