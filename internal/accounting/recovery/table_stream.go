package recovery

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"strconv"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// tableStream is the first stage of a recovery, for the events that only the tables still have. It yields the selected
// rows, which a goroutine lists in snapshot order.
type tableStream struct {
	database.NoStats

	batches chan source.Batch
	err     error // set before batches is closed
	cancel  context.CancelFunc
}

func (t *tableStream) Next(ctx context.Context) (source.Batch, error) {
	select {
	case b, ok := <-t.batches:
		if !ok {
			return b, t.err
		}
		return b, nil
	case <-ctx.Done():
		return source.Batch{}, context.Cause(ctx)
	}
}

func (*tableStream) Confirm(source.Position) {}

func (t *tableStream) Close(context.Context) error {
	t.cancel()
	for range t.batches { // wait for the goroutine, which uses the Plan
	}
	return nil
}

// openTables starts listing the tables, and returns a stream of the selected rows. from is the recovery's
// position, which says how many of them are delivered already. The stream omits those.
func (s *Source) openTables(from Intent) *tableStream {
	if s.startedAt.IsZero() {
		s.startedAt = time.Now().UTC().Truncate(time.Millisecond)
	}
	ctx, cancel := context.WithCancel(context.Background())
	t := &tableStream{batches: make(chan source.Batch), cancel: cancel}

	// All rows share a made-up transaction. It is loose: another listing may return them in another order.
	tx := source.Tx{CommitAt: s.startedAt, Loose: true, ID: evidence.RecoveryTx(s.startedAt)}
	b := &batcher{at: from, resumeAt: from, tx: tx}
	b.at.rows = 0 // the listing always begins with the first row
	b.send = func(batch source.Batch) error {
		select {
		case t.batches <- batch:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}

	go func() {
		defer close(t.batches)
		t.err = s.sendTables(ctx, from.Start, b)
	}()
	return t
}

// sendTables passes the selected rows to b. It returns database.ErrReopen after the last.
func (s *Source) sendTables(ctx context.Context, start source.Position, b *batcher) error {
	if err := s.selectRows(ctx, start, b.add); err != nil {
		return err
	}
	if err := s.checkNoneVanished(); err != nil {
		return err
	}
	return b.finish()
}

// checkNoneVanished fails an automatic recovery if rows that the Plan publishes were deleted after the comparison.
func (s *Source) checkNoneVanished() error {
	if s.Planned() >= s.required {
		return nil
	}
	return fault.New(fault.CodeUnfinished, fault.ExitPosition, errRowsVanished,
		fmt.Sprintf("automatic recovery has stopped, and %d events are not in Kafka", s.required-s.Planned()),
		fault.Do("Stop whatever deletes undelivered rows."),
		fault.Run("To publish the remaining ones, run:", "outboxd recover"),
		fault.Do("Insert the others again from a backup or from the application's data."))
}

// CheckOrder fails if the order of the rows to publish is ambiguous. The comparison has checked that for the rows of
// the Plan, so it is needed only if Replaced is set, for the rows that were committed before the new log began.
func (s *Source) CheckOrder(ctx context.Context, start source.Position) error {
	return s.selectRows(ctx, start, func(*database.Listed, string, []byte) error { return nil })
}

// A rowVisitor receives a listed row with its table's name and its id.
type rowVisitor func(row *database.Listed, table string, id []byte) error

// selectRows calls visit for each row to publish from the tables. start is where the log continues.
func (s *Source) selectRows(ctx context.Context, start source.Position, visit rowVisitor) error {
	ids := idReader{source: s}
	ties := tieChecker{source: s}
	s.planned.Store(0)
	return s.eachEvent(ctx, database.Listing{Ordered: true, Columns: s.Columns}, s.skim, start, func(row *database.Listed, logged evidence.RowIDs) error {
		table, id, err := ids.read(&row.Row)
		if err != nil {
			return err
		}
		if publish, err := s.admitRow(table, id, logged); err != nil || !publish {
			return err
		}
		if err := ties.check(row); err != nil {
			return err
		}
		return visit(row, table, id)
	})
}

// eachEvent visits the listed rows that are events. skim may be nil. Unless the late rows are known, logged has the rows
// in the log of a replaced slot, which begins at start.
func (s *Source) eachEvent(
	ctx context.Context,
	listing database.Listing,
	skim database.Skimmer,
	start source.Position,
	visit func(row *database.Listed, logged evidence.RowIDs) error,
) error {
	var logged evidence.RowIDs
	take := func(rows []database.Listed) (err error) {
		// The log is read only now that the listing's snapshot is fixed. So every listed row that was committed after
		// start is found in the log.
		if s.Replaced && s.late == nil && logged == nil {
			logged, err = s.loggedRows(ctx, start)
			if err != nil {
				return err
			}
		}
		for i := range rows {
			if s.Selects != nil && !s.Selects(&rows[i].Row) {
				continue
			}
			if err := visit(&rows[i], logged); err != nil {
				return err
			}
		}
		return nil
	}
	listing.Skim = skim
	return s.DB.List(ctx, listing, take)
}

// admitRow reports whether a row is published from its table. If the Plan has selected the row, it also counts it in
// s.planned. logged holds the rows in the log of a replaced slot.
//
// If none of the old log is left (Replaced), the new log starts only after the comparison. Say that rows 1 to 5 were
// compared. Then 6 was committed, the new slot was created, and 7 was committed. The Plan knows neither. Row 7 will
// come from the log, but only the table has row 6. So a row that is in neither the Plan nor the new log is published
// from its table too.
func (s *Source) admitRow(table string, id []byte, logged evidence.RowIDs) (bool, error) {
	action, err := s.Plan.Lookup(table, id)
	if err != nil {
		return false, err
	}
	switch action {
	case s.tableAction():
		s.planned.Add(1)
		return true, nil
	case Unknown: // it was not compared, like rows 6 and 7 above
		if s.late != nil {
			return s.late.Contains(table, id), nil
		}
		return s.Replaced && !logged.Contains(table, id), nil
	default:
		return false, nil
	}
}

// loggedRows returns the rows that the log holds after start.
func (s *Source) loggedRows(ctx context.Context, start source.Position) (evidence.RowIDs, error) {
	logEnd, err := s.DB.LogEnd(ctx)
	if err != nil {
		return nil, err
	}
	logged := evidence.RowIDs{}
	ids := idReader{source: s}
	err = s.DB.ScanLog(ctx, start, logEnd, func(rows []source.Row) error {
		for i := range rows {
			table, id, err := ids.read(&rows[i])
			if err != nil {
				return err
			}
			logged.Add(table, id)
		}
		return nil
	})
	return logged, err
}

// tieChecker finds two rows of one aggregate whose commit order is unknown.
//
// A row's rank is its place in the listing's order. Rows that the order cannot tell apart, such as two with the same
// creation time, share a rank. That is harmless unless they also share an aggregate: the topic and key of their
// messages. Converting a row to a message is costly, so it is done only for rows that share a rank.
type tieChecker struct {
	source *Source
	first  database.Listed // the first row with the current rank
	keys   source.IDSet    // the topics and keys of the rows with that rank, once there are two
}

// check fails if an earlier row has the same rank and aggregate. It must be called in the order of the listing.
func (t *tieChecker) check(row *database.Listed) error {
	if row.Table != t.first.Table || row.Rank != t.first.Rank {
		t.first = *row
		t.keys = source.IDSet{}
		return nil
	}
	if t.keys.IsZero() {
		_ = t.add(&t.first) // it cannot fail while keys is empty
	}
	return t.add(row)
}

// add records the row's aggregate, and fails if it is recorded already. A row without a key has no aggregate.
func (t *tieChecker) add(row *database.Listed) error {
	messages, _ := t.source.Route([]source.Row{row.Row}, nil) // the engine handles an unroutable row
	if len(messages) == 0 || messages[0].Key == nil {
		return nil
	}
	m := &messages[0]
	key := append([]byte(m.Topic+"/"), m.Key...)
	if t.keys.Contains(key) {
		return ambiguousOrder(m.Topic, string(m.ID))
	}
	t.keys.Add(key)
	return nil
}

// ambiguousOrder returns the fault for a row whose order within its aggregate is unknown.
func ambiguousOrder(topic, id string) error {
	return fault.New(fault.CodeSnapshotOrder, fault.ExitConfig, nil, describeTie(topic, id), rowsAreSafe,
		fault.Do("Set OUTBOXD_SNAPSHOT_ORDER_BY to columns or SQL expressions that reflect the commit order, or to the key if order does not matter. A column that is added now orders only later rows."),
		fault.Run("Then run:", "outboxd recover"))
}

func describeTie(topic, id string) string {
	return fmt.Sprintf("event %.64q for topic %q and another missing event of its aggregate cannot be put in order: the table has no integer key in commit order, and no creation time that differs", id, topic)
}

// batchBytes and batchRows limit a batch, as in a snapshot.
const (
	batchRows  = 1000
	batchBytes = 512 << 10
)

// batcher makes batches of the rows that a recovery publishes from the tables. These rows have no log position. In its
// place stands an Intent, with the number of rows so far and a fingerprint of the last one.
//
// If the engine reopens the stream after row 3, the tables are listed from the start, and the first three rows are
// skipped. Had one of them been deleted meanwhile, that would skip row 4 too. The fingerprint of the third row then
// differs, and the attempt is interrupted.
type batcher struct {
	at       Intent    // the position after the last row that was added
	resumeAt Intent    // the rows up to here are delivered
	tx       source.Tx // copied to each row
	send     func(source.Batch) error

	// The next batch.
	rows         []source.Row
	fingerprints []string // parallel to rows
	bytes        int
}

var errTablesChanged = errors.New("rows were deleted or changed while they were being published")

// add appends a row unless it is already delivered, and sends the batch once it is full.
func (b *batcher) add(listed *database.Listed, table string, id []byte) error {
	b.at.rows++
	b.at.last = fingerprint(table, id)
	switch {
	case b.at.rows == b.resumeAt.rows && b.at.last != b.resumeAt.last:
		return Interrupted(errTablesChanged)
	case b.at.rows <= b.resumeAt.rows: // already delivered
		return nil
	}

	row := listed.Row
	row.Tx = new(b.tx) // each row has its own, so that the rows before a rejected one can be checkpointed
	row.Index = uint32(b.at.rows - 1)
	row.Size = 0
	for _, v := range row.Values {
		row.Size += uint32(len(v.Data))
	}

	b.rows = append(b.rows, row)
	b.fingerprints = append(b.fingerprints, b.at.last)
	b.bytes += int(row.Size)
	if len(b.rows) < batchRows && b.bytes < batchBytes {
		return nil
	}
	return b.flush()
}

// flush sends the collected rows, even if there are none.
func (b *batcher) flush() error {
	rows := b.rows
	fingerprints := b.fingerprints
	end := b.at
	// positionAfter returns the position after the batch's first n rows.
	positionAfter := func(n int) source.Position {
		if n < 1 || n > len(rows) {
			return ""
		}
		at := end
		at.rows = end.rows - int64(len(rows)-n)
		at.last = fingerprints[n-1]
		at.tablesDone = false
		return at.Position()
	}

	b.rows = nil
	b.fingerprints = nil
	b.bytes = 0
	return b.send(source.Batch{Rows: rows, Position: end.Position(), At: positionAfter})
}

// finish sends the last batch, which may be empty. It returns database.ErrReopen, so that the engine goes on to the log.
func (b *batcher) finish() error {
	if b.at.rows < b.resumeAt.rows {
		return Interrupted(errTablesChanged)
	}
	b.at.tablesDone = true
	if err := b.flush(); err != nil {
		return err
	}
	return database.ErrReopen
}

// fingerprint returns a short hash that identifies a row.
func fingerprint(table string, id []byte) string {
	h := fnv.New64a()
	_, _ = h.Write([]byte(table))
	_, _ = h.Write(id)
	return strconv.FormatUint(h.Sum64(), 36)
}

// errRowsVanished ends the publishing of an automatic recovery before its last batch.
var errRowsVanished = errors.New("missing rows were deleted before they could be published")
