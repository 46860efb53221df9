package txn

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// loggedStatement is a statement event, with its text converted to UTF-8.
type loggedStatement struct {
	text        string
	schema      string // the session's default database
	event       binlog.Statement
	ineffective bool // the start or rollback of a two-phase ALTER on MariaDB, which changes nothing
}

func (c *tableCache) parseStatement(event binlog.Statement, ineffective bool) (loggedStatement, error) {
	text, err := c.charsets.statementText(event)
	return loggedStatement{text: text, schema: string(event.Schema), event: event, ineffective: ineffective}, err
}

// query handles an event that carries SQL text instead of rows. Nothing is published from it, but it matters in three
// ways:
//
//   - BEGIN, COMMIT, ROLLBACK, SAVEPOINT and XA decide which of the pending rows were committed.
//   - DDL may rename an outbox or change its columns, which the decoder must follow.
//   - An INSERT that was logged as a statement has no rows to publish. If it is into an outbox, the stream stops.
//
// A statement before the start position is not reported again.
func (d *Decoder) query(e *binlog.Event) error {
	event, err := binlog.ParseStatement(e, &d.inflater)
	if err != nil {
		return err
	}

	switch string(event.Text) { // the common cases, without a copy
	case "BEGIN":
		return d.handleBegin(e)
	case "COMMIT":
		return d.commit()
	}

	s, err := d.tables.parseStatement(event, d.tx.ineffective)
	if err != nil {
		return err
	}
	return d.statement(s)
}

// handleBegin makes the transaction last until its COMMIT, rather than for one statement. A GTID event has usually
// opened the transaction already. Otherwise the BEGIN event e does.
func (d *Decoder) handleBegin(e *binlog.Event) (err error) {
	if !d.tx.isOpen() {
		d.tx.open(e, d.cursor.read)
		err = d.tx.checkSecondRead()
	}
	d.tx.explicit = true
	return err
}

// statement handles any statement but BEGIN and COMMIT.
func (d *Decoder) statement(s loggedStatement) error {
	tx := &d.tx
	lexer := sqltext.Lexer{Rest: s.text}
	verb := lexer.Verb()
	needsRows := !tx.beforeStart && !d.renamesOnly

	switch {
	case verb.Is("ROLLBACK"):
		if name, ok := lexer.Savepoint(); ok {
			return tx.rollbackTo(name, &d.batch)
		}
		return d.rollback()
	case verb.Is("SAVEPOINT"):
		tx.setSavepoint(lexer.Next().Text, &d.batch)
		return nil
	case verb.Is("XA"):
		return d.xaStatement(&lexer)
	case verb.IsAny("INSERT", "REPLACE", "LOAD", "CREATE") && needsRows: // CREATE TABLE … SELECT inserts too
		d.failIfOutboxInsert(s)
	}

	if err := d.followDDL(s); err != nil {
		return err
	}
	return d.finishStatement(s)
}

// finishStatement commits a statement that is a transaction by itself, such as DDL, because no COMMIT will follow it.
// A statement inside an explicit transaction may be a change that was logged without its rows.
func (d *Decoder) finishStatement(s loggedStatement) error {
	tx := &d.tx
	switch {
	case !tx.explicit:
		return d.commit()
	case !tx.isOpen():
		return binlog.ErrOutsideTransaction
	case !tx.beforeStart:
		d.reportStatementFormat(s) // it may have inserted outbox rows, as through a trigger
	}
	return nil
}

// followDDL passes a statement to the ddlTracker, and stops the stream if that says so.
func (d *Decoder) followDDL(s loggedStatement) error {
	ddl := sqltext.ParseDDL(s.text, s.schema, d.tables.server.FoldsNames)
	if d.positionReflects(&ddl) { // an earlier stream has applied it
		return nil
	}

	failAtCommit, err := d.ddl.follow(ddlStatement{
		loggedStatement: s,
		ddl:             &ddl,
		end:             d.cursor.read,
		txBody:          d.tx.header.body(),
		explicit:        d.tx.explicit,
		beforeStart:     d.tx.beforeStart,
	})
	if failAtCommit != nil {
		d.tx.failAtCommit = failAtCommit
	}
	if d.ddl.resets == nil {
		d.followCounters(s, &ddl)
	}

	if errors.Is(err, errReplacedByView) {
		return fault.New(fault.CodeTableUnusable, fault.ExitPosition, nil,
			fmt.Sprintf("%s was replaced by a view at %s, and the binlog has inserts only under the name of the base table", ddl.View, d.cursor.read),
			fault.Risk("Nothing is lost."),
			position.FixUseNewName("Find the view's base table,", d.tables.connector),
			fault.Run("Then run:", d.afterTransaction().ForAnyTables().SetCommand()))
	}
	return err
}

// unloggedReporter tells the decoder's caller about tables that may have received rows without row events: from DDL,
// such as a RENAME TABLE that swaps in a filled table, or from a session that sets binlog_format=STATEMENT. Such rows
// cannot be published from the binlog, and must not go unnoticed.
type unloggedReporter struct {
	lookup      *Lookup
	requestSave func() // has the next position saved without delay
}

// report passes a table to the caller's Lookup.Unlogged. explicit says whether the statement that may have added the
// rows is between BEGIN and COMMIT.
func (r unloggedReporter) report(o *outbox, explicit bool) {
	if r.lookup.Unlogged != nil {
		r.lookup.Unlogged(o.configuredName())
	}
	// The table's rows are in doubt until a checkpoint has passed that statement, so the position after DDL is saved at
	// once. Changes in statement format can be too frequent for that.
	if !explicit { // DDL
		r.requestSave()
	}
}

// failIfOutboxInsert makes the transaction fail at its commit if a statement inserts into an outbox table. A session
// can override binlog_format, and the rows are then not in the binlog. They must not be skipped silently.
func (d *Decoder) failIfOutboxInsert(s loggedStatement) {
	target, ok := sqltext.InsertTarget(s.text, s.schema)
	if !ok {
		return
	}
	name, ok := d.tables.findFold(target)
	if !ok {
		return
	}

	skippable := &database.SkippableError{ID: d.cursor.read.String(), Table: name.String(), Reason: fault.CodeStatementLogged}
	d.tx.failAtCommit = fault.New(fault.CodeStatementLogged, fault.ExitRefused, skippable,
		fmt.Sprintf("an insert into %s at %s was logged as a statement, so its rows are not in the binlog", name, d.cursor.read),
		fault.Do("Stop the session that sets binlog_format=STATEMENT."),
		fault.Run("Then run this command, which publishes its rows from the table:", "outboxd recover"))
}

// reportStatementFormat handles a change that was logged as a statement. The statement may write to an outbox table
// through a trigger, a function or a view, even if it is a SELECT. outboxd's database user may be unable to see
// those objects, so every outbox table is reported.
func (d *Decoder) reportStatementFormat(s loggedStatement) {
	lexer := sqltext.Lexer{Rest: s.text}
	verb := lexer.Verb()
	onlyComment := verb == sqltext.Token{}
	if onlyComment || verb.IsAny("CREATE", "ALTER", "DROP") { // inside a transaction, DDL is about a temporary table
		return
	}
	target, hasTarget := sqltext.DMLTarget(s.text, s.schema)
	if hasTarget && target.Schema == "mysql" { // such as the heartbeat of RDS; system tables cannot have triggers
		return
	}

	for i := range d.tables.outboxes {
		d.unlogged.report(&d.tables.outboxes[i], d.tx.explicit)
	}

	if warningDue := d.warnings.noteStatement(target); !warningDue {
		return
	}
	fields := []zap.Field{zap.String("statement", strings.ToUpper(verb.Text)), zap.String("database", s.schema)}
	if hasTarget {
		fields = append(fields, zap.Stringer("table", target))
	}
	warnAt(d.log, d.cursor.read,
		"a change was logged as a statement (binlog_format=STATEMENT); outbox rows that it writes through a trigger, a function or a view are lost",
		fault.Join(
			fault.Do("Make the session that sets binlog_format=STATEMENT or MIXED use ROW."),
			fault.Run("If it can reach an outbox table through a trigger, function or view, run:", "outboxd verify")),
		fields...)
}

// warningInterval limits how often a recurring warning is logged.
const warningInterval = time.Minute

// warnings holds the state of rate-limited warnings.
type warnings struct {
	updates        uint64    // the number of UPDATE events on outbox tables
	updateWarnedAt time.Time // when the last warning about them was logged

	statementsSince time.Time           // the start of the current interval for changes in statement format
	statementTables []sqltext.TableName // the tables that were warned about in it
}

// noteStatement records a change to a table that was logged as a statement instead of rows, and reports whether a
// warning is due. The limit is per table, so that a busy one, such as a heartbeat table, does not hide the others.
func (w *warnings) noteStatement(table sqltext.TableName) (due bool) {
	if now := time.Now(); now.Sub(w.statementsSince) >= warningInterval {
		w.statementsSince = now
		w.statementTables = w.statementTables[:0]
	}

	const tablesPerInterval = 20
	if len(w.statementTables) == tablesPerInterval || slices.Contains(w.statementTables, table) {
		return false
	}

	// The names are substrings of the statement, which may be large.
	cloned := sqltext.TableName{Schema: strings.Clone(table.Schema), Name: strings.Clone(table.Name)}
	w.statementTables = append(w.statementTables, cloned)
	return true
}
