package stream

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/mysql/internal/txn"
)

// idCheck implements txn.IDCheck for one stream.
type idCheck struct {
	producer *producer
	reusedID database.ReusedID
	log      *zap.Logger

	lowest map[sqltext.TableName]uint64 // of the tables that are being skipped: the lowest id from Counter.From on
}

func (s *Streamer) newIDCheck(ctx context.Context, p *producer) *txn.IDCheck {
	if s.ReusedID == nil {
		return nil
	}
	c := &idCheck{producer: p, reusedID: s.ReusedID, log: s.Log, lowest: map[sqltext.TableName]uint64{}}
	return &txn.IDCheck{
		WereReplaced: func(rows []source.Row, counter position.Counter) (bool, error) {
			return c.wereReplaced(ctx, rows, counter)
		},
		FirstRow: func(row source.Row, counter position.Counter) (*fault.Error, error) {
			return c.firstRow(ctx, row, counter)
		},
	}
}

// wereReplaced goes by the table, and not by the operator's word. The statements of insertAgain delete the originals
// only once they are copied. So a skip ends at the lowest id that is left, and passes over nothing if the statements
// have failed or were not run.
func (c *idCheck) wereReplaced(ctx context.Context, rows []source.Row, counter position.Counter) (bool, error) {
	if counter.RaisedTo == 0 {
		return false, nil
	}
	column, _ := c.reusedID(&rows[0])
	if column == "" {
		return false, nil
	}
	name := sqltext.TableName(rows[0].Table.TableName)
	lowest, known := c.lowest[name]
	if !known {
		var err error
		if lowest, err = c.producer.client.Catalog().LowestID(ctx, name, column, counter.From); err != nil {
			return false, err
		}
	}
	if lowest < counter.RaisedTo || idOf(&rows[0], column) < counter.From || idOf(&rows[len(rows)-1], column) >= lowest {
		return false, nil
	}
	if !known {
		c.lowest[name] = lowest
		c.log.Info("skipping the rows with reused ids", zap.Stringer("table", rows[0].Table), zap.Uint64("from", counter.From), zap.Uint64("below", lowest))
	}
	return true, nil
}

func (c *idCheck) firstRow(ctx context.Context, row source.Row, counter position.Counter) (*fault.Error, error) {
	// The engine counts the rows of a batch before it takes the next. So once it has taken an empty one, it knows every
	// id before this row.
	p := c.producer
	if err := p.flush(); err != nil {
		return nil, err
	}
	if err := p.send(source.Batch{}); err != nil {
		return nil, err
	}
	name := sqltext.TableName(row.Table.TableName)
	delete(c.lowest, name)
	column, highest := c.reusedID(&row)
	if highest == 0 {
		return nil, nil
	}
	numbered, others, err := p.client.Catalog().InsertedColumns(ctx, name)
	if err != nil || !strings.EqualFold(numbered, column) { // the application chooses the ids, or a sequence does
		return nil, err
	}

	// Unless the table was emptied, it may have published rows too, which must not be copied. If a lower new id commits
	// later than this one, the skip does not cover it, and the stream stops there again.
	id := idOf(&row, column)
	skip := position.Counter{From: min(id, cmp.Or(counter.From, id)), RaisedTo: uint64(highest) + 1}
	var futile fault.Advice
	if skip == counter {
		futile = fault.Detail("The skip has passed over nothing, because the rows have not been replaced by copies.")
	}
	skippable := &database.SkippableError{
		ID:     fmt.Sprintf("%s:%d", row.Table, id),
		Table:  row.Table.String(),
		Reason: database.ReasonReusedID,
		Behind: p.dump.Decoder.PositionSkipping(name, skip),
	}
	return fault.New(fault.CodeEventRefused, fault.ExitRefused, skippable,
		fmt.Sprintf("a new event of %s has the id %d, but ids up to %d were already published", row.Table, id, highest),
		fault.Detail("The table was truncated or replaced, or its AUTO_INCREMENT was lowered. Consumers that deduplicate by id would discard the new events."),
		futile,
		fault.Risk("Nothing is lost. The new events have not been published."),
		fault.SQL("If the table still has their rows, give them new ids. Run this in one session, as the table's owner:",
			insertAgain(name, numbered, others, skip)...),
		fault.Run("Then skip the originals:", cmdline.SkipCommand(skippable.ID)),
		fault.Do("Or, if they are old events from a dump, or no consumer remembers the earlier ids, publish them unchanged: set OUTBOXD_ON_REUSED_IDS=publish.")), nil
}

// idOf returns 0 for a value that no counter gives.
func idOf(row *source.Row, column string) uint64 {
	id, _ := strconv.ParseUint(string(row.Values[row.Table.Column(column)].Data), 10, 64)
	return id
}

// insertAgain returns the statements that replace a table's new rows by copies with higher ids. The lock keeps later
// events from overtaking the copies. If the insert fails, the delete matches no row.
func insertAgain(t sqltext.TableName, numbered string, others []string, counter position.Counter) []string {
	id := sqltext.QuoteName(numbered)
	quoted := make([]string, len(others))
	for i, name := range others {
		quoted[i] = sqltext.QuoteName(name)
	}
	columns := strings.Join(quoted, ", ")
	original := t.String() + " AS original"
	return []string{
		fmt.Sprintf("LOCK TABLES %s WRITE, %s READ;", t, original),
		fmt.Sprintf("ALTER TABLE %s AUTO_INCREMENT = %d;", t, counter.RaisedTo),
		fmt.Sprintf("SET @last = (SELECT MAX(%s) FROM %s);", id, t),
		fmt.Sprintf("INSERT INTO %s (%s) SELECT %[2]s FROM %s WHERE %s >= %d ORDER BY %[4]s;", t, columns, original, id, counter.From),
		fmt.Sprintf("SET @copied = (SELECT MAX(%s) FROM %s) > @last;", id, t),
		fmt.Sprintf("DELETE FROM %s WHERE %s BETWEEN %d AND @last AND @copied;", t, id, counter.From),
		"UNLOCK TABLES;",
	}
}
