package txn

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// xaTracker holds the XA transactions that are prepared and not yet decided.
//
// An XA transaction appears in the binlog twice: as the prepare, which has the rows, and as the decision (XA COMMIT or
// XA ROLLBACK), which may come much later or never. Its rows must be held back until it commits:
//
//	offset 100  XA PREPARE of x, with outbox row 1   row 1 is held in memory
//	offset 200  an ordinary transaction with row 2   row 2 is published
//	offset 300  XA COMMIT of x                       row 1 is published
//
// A restart after row 2 has lost row 1, and so must read the prepare again. With MySQL's GTIDs, the prepare's GTID
// stays out of the position until the decision, so the server resends it. Otherwise the position records offset 100;
// reading resumes there, and skips row 2 as already delivered.
//
// The prepare and the decision are each a complete transaction of the binlog. Decoder.commit ends one of those, and
// does not mean that the XA transaction has committed.
type xaTracker struct {
	prepared []*PreparedXA // those with outbox rows, in binlog order; cursor.unrelatedXA has the IDs of the others
	warnedAt time.Time
}

// PreparedXA is an undecided XA transaction with outbox rows.
type PreparedXA struct {
	id     string // as statements spell it, in lower case: x'…',x'…',1
	header header // of the prepare
	rows   []source.Row
	bytes  int
	readAt time.Time
}

// remove returns and forgets a prepared transaction, or returns nil.
func (x *xaTracker) remove(id string) *PreparedXA {
	i := slices.IndexFunc(x.prepared, func(p *PreparedXA) bool { return p.id == id })
	if i < 0 {
		return nil
	}
	p := x.prepared[i]
	x.prepared = slices.Delete(x.prepared, i, i+1)
	return p
}

// hasPrepare reports whether h is the prepare of one of the transactions in x.
func (x *xaTracker) hasPrepare(h *header) bool {
	return slices.ContainsFunc(x.prepared, func(p *PreparedXA) bool { return p.header.String() == h.String() })
}

func (x *xaTracker) bytes() (n int) {
	for _, p := range x.prepared {
		n += p.bytes
	}
	return n
}

// oldest returns where the oldest prepared transaction begins, or zero.
func (x *xaTracker) oldest() binlog.Coordinates {
	if len(x.prepared) == 0 {
		return binlog.Coordinates{}
	}
	return x.prepared[0].header.start
}

// warnIfUndecided reports a transaction that stays undecided, because the server must keep the binlog from its prepare
// on.
func (x *xaTracker) warnIfUndecided(now time.Time, log *zap.Logger) {
	if len(x.prepared) == 0 {
		return
	}
	oldest := x.prepared[0]
	if now.Sub(oldest.readAt) < warningInterval || now.Sub(x.warnedAt) < warningInterval {
		return
	}

	x.warnedAt = now
	log.Warn("an XA transaction with outbox rows is prepared but not decided; its rows are held back, and a restart rereads the binlog from its prepare",
		zap.String("xid", oldest.id),
		zap.String("file", oldest.header.start.File),
		zap.Uint64("position", oldest.header.start.Offset),
		zap.Int("prepared", len(x.prepared)),
		zap.Duration("for", now.Sub(oldest.readAt).Round(time.Second)),
		zap.String("fix", "Check its coordinator, and run XA COMMIT or XA ROLLBACK (XA RECOVER lists it) before the server purges that file."))
}

// TakePrepared returns and forgets a prepared XA transaction. It returns nil if that has no outbox rows.
func (d *Decoder) TakePrepared(id string) *PreparedXA { return d.xa.remove(id) }

// xaStatement handles the rest of a statement that starts with XA.
func (d *Decoder) xaStatement(l *sqltext.Lexer) error {
	verb := l.Next()
	switch {
	case verb.IsAny("START", "BEGIN"):
		d.tx.explicit = true
		d.tx.isXA = true
		return nil
	case verb.Is("END"):
		return nil
	case verb.IsAny("COMMIT", "ROLLBACK"):
		id := strings.ToLower(strings.TrimSpace(l.Rest))
		return d.xaDecide(id, verb.Is("COMMIT"))
	}
	return d.commit()
}

// xaPrepare handles the event that ends the first phase, and holds the transaction's rows back. For
// XA COMMIT … ONE PHASE it is an ordinary commit.
func (d *Decoder) xaPrepare(e *binlog.Event) error {
	tx := &d.tx
	id, onePhase, err := binlog.ParseXAPrepare(e)
	tx.failIfUnamended()
	switch {
	case onePhase:
		return d.commit()
	case err != nil:
		return err
	case !tx.wantsRows(), tx.failAtCommit != nil:
		// Its rows were not decoded, so there are none to hold. But it may have some, so it is not noted as unrelated.
		return d.commit()
	case tx.rowsSeen == 0:
		// It has no outbox rows. Noting that saves its decision a search for the prepare (findPrepared).
		d.cursor.unrelatedXA.Add(id)
		return d.commit()
	case tx.overflowed || tx.bufferedBytes+d.xa.bytes() > tx.bufferLimit:
		return fault.New(fault.CodeEventRefused, fault.ExitRefused, nil,
			fmt.Sprintf("the outbox rows of %d prepared XA transactions exceed OUTBOXD_BUFFER_BYTES", len(d.xa.prepared)+1),
			fault.Detail("The last is %s at %s.", id, d.cursor.read),
			fault.Do("Commit or roll back the prepared XA transactions (XA RECOVER lists them), raise OUTBOXD_BUFFER_BYTES, or write outbox rows in ordinary transactions."),
			fault.Run("To skip the outbox rows of this one permanently, run:", d.afterTransaction().SetCommand()))
	}

	// Move the rows from the batch to the tracker, in place of any earlier prepare with this ID.
	d.xa.remove(id)
	d.xa.prepared = append(d.xa.prepared, &PreparedXA{
		id:     id,
		header: tx.header,
		rows:   slices.Clone(d.batch.pending()),
		bytes:  tx.bufferedBytes,
		readAt: time.Now(),
	})
	d.dropPending()

	// With MySQL's GTIDs, end the transaction without adding its GTID to the position; xaDecide adds it. That does not
	// apply to a transaction that is being skipped, which the position has already passed.
	if d.cursor.at.UsesMySQLGTIDs() && !tx.beforeStart {
		tx.close()
		d.cursor.moved = true
		return nil
	}
	return d.commit()
}

// xaDecide handles XA COMMIT, which releases the held rows, and XA ROLLBACK, which drops them.
func (d *Decoder) xaDecide(id string, isCommit bool) (err error) {
	tx := &d.tx
	if !tx.isOpen() {
		return binlog.ErrOutsideTransaction
	}
	prepared := d.xa.remove(id)
	knownWithoutRows := d.cursor.unrelatedXA.Remove(id)

	// A prepare that this stream has not seen may have outbox rows. They matter only if they are to be published.
	unseen := prepared == nil && !knownWithoutRows
	if unseen && isCommit && !tx.beforeStart {
		prepared, err = d.findPrepared(id)
		if err != nil {
			return err
		}
	}
	if prepared == nil || tx.beforeStart {
		return d.commit()
	}

	if isCommit {
		if d.OnXACommit != nil {
			d.OnXACommit(id)
		}
		d.adoptRows(prepared)
	}
	if d.cursor.at.UsesMySQLGTIDs() {
		tx.prepare = &prepared.header // its GTID enters the position along with that of the decision
	}
	return d.commit()
}

// adoptRows makes the rows of a prepared transaction those of the open one, with its ID and commit time.
func (d *Decoder) adoptRows(prepared *PreparedXA) {
	txID := d.tx.header.String()
	for _, row := range prepared.rows {
		row.Tx.ID = txID
		row.Tx.CommitAt = d.tx.meta.CommitAt
		d.batch.bytes += int(row.Size)
	}
	d.batch.rows = append(d.batch.rows, prepared.rows...)
}

// ErrPrepareNotFound is the error of Lookup.FindPrepared if no remaining binlog file has the prepare.
var ErrPrepareNotFound = errors.New("the prepare is no longer in the binlog")

// findPrepared looks up a prepare that the decoder never read. It may precede the first position or, on MariaDB, a
// failover. The result is nil if it has no outbox rows.
func (d *Decoder) findPrepared(id string) (*PreparedXA, error) {
	if d.Lookup.FindPrepared == nil {
		return nil, nil
	}
	decided := binlog.Coordinates{File: d.cursor.read.File, Offset: d.tx.header.start.Offset}
	prepared, err := d.Lookup.FindPrepared(id, decided)

	if errors.Is(err, ErrPrepareNotFound) {
		return nil, fault.New(fault.CodePositionLost, fault.ExitPosition, nil,
			fmt.Sprintf("XA transaction %s was committed at %s, but its prepare has been purged from the binlog", id, d.cursor.read),
			fault.Detail("Its outbox rows, if any, cannot be read from the binlog."),
			position.FixRecover("Run"))
	}

	// The lookup runs another decoder, whose xaPrepare may find the rows too large for the buffer. That fault's command
	// would move the checkpoint back to the prepare, so replace it with one that skips the decision.
	if isBufferOverflow(err) {
		return nil, fault.New(fault.CodeEventRefused, fault.ExitRefused, nil,
			fmt.Sprintf("the outbox rows of XA transaction %s, committed at %s, exceed OUTBOXD_BUFFER_BYTES", id, d.cursor.read),
			fault.Do("Raise OUTBOXD_BUFFER_BYTES."),
			fault.Run("To skip its outbox rows permanently, run:", d.afterTransaction().SetCommand()))
	}
	return prepared, err
}

// isBufferOverflow reports whether err is xaPrepare's refusal of rows that exceed the buffer. That fault has no code of
// its own, so any refusal that wraps no other error is taken for it.
func isBufferOverflow(err error) bool {
	f := fault.As(err)
	return f != nil && f.Code == fault.CodeEventRefused && f.Err == nil
}

// PreparedScanner finds where prepares begin, for a stream that has started between a prepare and its decision, and so
// sees a commit without rows.
//
// The scanner reads the file of end, from its beginning up to end. As it runs, it fills undecided with the IDs and
// start coordinates of the XA transactions that are prepared in that range and not decided in it.
func PreparedScanner(end binlog.Coordinates) (scanner *client.Scanner, undecided map[string]binlog.Coordinates) {
	s := &preparedScan{undecided: map[string]binlog.Coordinates{}}
	s.payloads.NeedsBody = func(prefix []byte) bool { return binlog.ParseHeader(prefix).Type == binlog.EventQuery }
	wants := func(eventType byte) bool {
		switch eventType {
		case binlog.EventXAPrepare, binlog.EventPayload:
			return true
		}
		return binlog.IsGTID(eventType) || isQuery(eventType)
	}
	return &client.Scanner{At: binlog.FileStart(end.File), End: end, Wants: wants, OnEvent: s.onEvent}, s.undecided
}

// preparedScan is the state of a PreparedScanner.
type preparedScan struct {
	undecided map[string]binlog.Coordinates
	txStart   binlog.Coordinates // of the current transaction
	inflater  binlog.Inflater
	payloads  binlog.PayloadReader
}

// errNotXA ends the decompression of a payload, a compressed transaction, that is of no interest.
var errNotXA = errors.New("not an XA transaction")

func (s *preparedScan) onEvent(e binlog.Event, start binlog.Coordinates) error {
	var err error
	switch {
	case binlog.IsGTID(e.Type):
		s.txStart = start
	case e.Type == binlog.EventPayload:
		err = s.payloads.ForEach(e, s.record)
		if e.Size > binlog.MaxPacketSize { // a scanner passes on only the first packet, so decompressing it fails
			return nil
		}
	default:
		err = s.record(e)
	}

	if errors.Is(err, errNotXA) {
		return nil
	}
	return err
}

// record updates s.undecided for one event, which may be part of a payload.
func (s *preparedScan) record(e binlog.Event) error {
	switch {
	case e.Type == binlog.EventXAPrepare:
		s.recordPrepare(e)
	case isQuery(e.Type):
		return s.recordStatement(e)
	}
	return nil
}

// recordPrepare handles the event that ends the rows of an XA transaction.
func (s *preparedScan) recordPrepare(e binlog.Event) {
	id, onePhase, _ := binlog.ParseXAPrepare(&e)
	if onePhase { // XA COMMIT … ONE PHASE is logged as this event, and has no second part
		delete(s.undecided, id)
		return
	}
	s.undecided[id] = s.txStart
}

// recordStatement handles XA START, XA COMMIT and XA ROLLBACK. It returns errNotXA for a statement that does not begin
// with XA, so that the rest of its payload is skipped.
func (s *preparedScan) recordStatement(e binlog.Event) error {
	statement, err := binlog.ParseStatement(&e, &s.inflater)
	if err != nil {
		return err
	}

	const maxLength = 512 // an XA ID has at most 128 bytes, logged in hex
	rest, ok := strings.CutPrefix(string(statement.Text[:min(len(statement.Text), maxLength)]), "XA ")
	if !ok {
		return errNotXA
	}
	verb, id, _ := strings.Cut(strings.ToLower(rest), " ")
	switch verb {
	case "start":
		// The prepare event comes last, so a truncated payload lacks it. Record the transaction here already.
		s.undecided[strings.TrimSpace(id)] = s.txStart
	case "commit", "rollback":
		delete(s.undecided, strings.TrimSpace(id))
	}
	return nil
}
