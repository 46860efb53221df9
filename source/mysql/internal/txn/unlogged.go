package txn

import (
	"fmt"
	"strings"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// The decoder gets outbox rows from row events. But a table can also receive rows without them: from DDL, such as a
// RENAME TABLE that swaps in a filled table, or from a session that sets binlog_format=STATEMENT. Those rows are
// unlogged. They cannot be published from the binlog, so this file makes sure that they do not go unnoticed.

// unloggedReporter tells the decoder's caller about tables that may have received such rows.
type unloggedReporter struct {
	lookup      *Lookup
	requestSave func() // has the next position saved without delay
}

// report passes a table to the caller's Lookup.Unlogged. afterBegin says whether the statement that may have added the
// rows is between BEGIN and COMMIT.
func (r unloggedReporter) report(o *outbox, afterBegin bool) {
	if r.lookup.Unlogged != nil {
		r.lookup.Unlogged(o.configuredName())
	}
	// The table's rows are in doubt until a checkpoint has passed that statement, so the position after DDL is saved at
	// once. Changes in statement format can be too frequent for that.
	if isDDL := !afterBegin; isDDL {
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

	d.tx.failAtCommit = &fault.Error{
		Code: fault.CodeStatementLogged,
		Exit: fault.ExitRefused,
		Found: fmt.Sprintf("an insert into %s at %s was logged as a statement, so its rows are not in the binlog",
			name, d.cursor.read),
		Fix: "Stop the session that sets binlog_format=STATEMENT. " +
			"Then run `outboxd recover`, which publishes its rows from the table. " +
			"To leave them unpublished, skip the transaction with ", // stopAtCommit appends the command
		Err: &source.SkippableError{
			ID:     d.cursor.read.String(),
			Table:  name.String(),
			Reason: fault.CodeStatementLogged,
		},
	}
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
		"make the session that sets binlog_format=STATEMENT or MIXED use ROW; if it can reach an outbox table through a trigger, function or view, run `outboxd verify`",
		fields...)
}
