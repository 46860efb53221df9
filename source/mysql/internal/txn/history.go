package txn

import (
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/schema"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// TableHistory is what the binlog shows of a table between one of its rows and a later position.
//
// If the binlog does not name a row's columns, they are read from the catalog. That gives the current definition, which
// fits the row only if the table has not changed since. The catalog's CREATE_TIME reveals many changes but not all: the
// table that gh-ost or pt-osc renames into place may be older than the row. So each time columns are read from the
// catalog, the binlog is scanned from the row to its end. If the row is of the table outbox, the scan may find:
//
//	ALTER TABLE outbox ADD INDEX …    the current definition still fits
//	RENAME TABLE outbox TO old        it fits, but must be read under the name old
//	ALTER TABLE outbox DROP COLUMN …  it does not fit, and the scan fails
type TableHistory struct {
	At       binlog.Coordinates // the later position
	Name     sqltext.TableName  // the table's name at that position
	renames  int                // how often it was renamed on the way
	altered  bool               // a logged statement accounts for a new CREATE_TIME or other indexes
	modified []string           // columns redefined with the same name and ordinal, in lower case

	// scanned, if not nil, caches the statements that a scan finds, for the histories of other tables.
	scanned *scannedRange
	// lookahead, if not nil, receives the statements that a scan finds. Of the history itself, only At then changes.
	lookahead *lookahead
}

// apply extends the history by a statement, and reports whether the table's definition is known to have survived it.
func (h *TableHistory) apply(ddl *sqltext.DDL) (survived bool) {
	if slices.Contains(ddl.Altered, h.Name) {
		if ddl.ChangesColumns {
			return false
		}
		h.altered = true
		h.modified = slices.Concat(h.modified, ddl.Modified)
	}

	switch to := ddl.Destination(h.Name); to {
	case sqltext.TableName{}: // dropped
		return false
	case h.Name: // not renamed, but the statement may put another table in its place
		replaced := ddl.Occupies(to) && !ddl.IfNotExists
		return !replaced
	default: // renamed
		h.Name = to
		h.altered = true
		h.renames++
		return true
	}
}

// changedAt returns the error for a statement that the table's definition may not have survived.
func (h *TableHistory) changedAt(end binlog.Coordinates) error {
	reason := fmt.Sprintf("the statement at %s dropped it or may have changed its columns", end)
	return client.SchemaUnknownError(h.Name, reason, end)
}

// receive handles a statement that a scan has found, and that ends at the given coordinates.
func (h *TableHistory) receive(c *tableCache, s loggedStatement, end binlog.Coordinates) error {
	ddl := sqltext.ParseDDL(s.text, s.schema, c.server.FoldsNames)
	if h.scanned != nil {
		h.scanned.add(end, &ddl)
	}
	if h.lookahead != nil {
		h.lookahead.apply(c, s, &ddl)
		return nil
	}
	if survived := h.apply(&ddl); !survived {
		return h.changedAt(end)
	}
	return nil
}

// lookahead works out what the DDL that the decoder has not reached yet will do. The catalog already shows the result
// of that DDL, so a caller needs this to compare the catalog with what the decoder knows.
//
// Say that a column list is (id, payload), and that a later statement adds the column topic. The lookahead's copy then
// becomes (id, payload, topic).
type lookahead struct {
	lists   *schema.Set                // a copy of the column lists, to which the statements are applied
	changed bool                       // a statement has changed lists
	watched []sqltext.TableName        // the tables about which the caller asks; may be empty
	touched map[sqltext.TableName]bool // receives the watched tables that a statement alters, moves or replaces
}

func (l *lookahead) apply(c *tableCache, s loggedStatement, ddl *sqltext.DDL) {
	if changed := c.applyToLists(l.lists, s, ddl); changed {
		l.changed = true
	}
	for _, name := range l.watched {
		if ddl.Touches(name) {
			l.touched[name] = true
		}
	}
}

// HistoryScanner returns a scanner that applies the statements from h.At to end to h, and fails at one that may have
// changed the table's columns. If h has a lookahead, the scanner applies them to that, and accepts every change.
func (d *Decoder) HistoryScanner(h *TableHistory, end binlog.Coordinates) *client.Scanner {
	start := h.At
	scanner := &client.Scanner{At: start, End: end, Wants: isQuery}
	if h.lookahead != nil { // MariaDB's GTID event says whether the ALTER TABLE after it took effect
		scanner.Wants = func(eventType byte) bool { return isQuery(eventType) || eventType == binlog.EventMariaGTID }
	}

	var inflater binlog.Inflater
	ineffective := false // the next statement only starts or rolls back a two-phase ALTER TABLE
	scanner.OnEvent = func(e binlog.Event, _ binlog.Coordinates) error {
		// A binlog dump cannot be requested from an offset beyond 4 GiB. Such a scan begins at the start of the file
		// instead, so ignore the events up to start.
		if !start.Before(scanner.At) {
			return nil
		}
		if e.Type == binlog.EventMariaGTID {
			ineffective = binlog.IsIneffectiveAlter(&e)
			return nil
		}

		event, err := binlog.ParseStatement(&e, &inflater)
		if err != nil {
			return err
		}
		if string(event.Text) == "BEGIN" {
			return nil
		}
		s, err := d.tables.parseStatement(event, ineffective)
		if err != nil {
			return err
		}
		return h.receive(&d.tables, s, scanner.At)
	}
	return scanner
}

// LastDDLScanner returns a scanner that finds the last DDL on an outbox table in one binlog file, up to the coordinates
// end. The rows after that DDL all have the same columns. After the scan, *afterDDL is one of these:
//
//   - the start of the first transaction after that DDL
//   - end, if no transaction follows it
//   - the start of the file, if there is no such DDL
func (d *Decoder) LastDDLScanner(end binlog.Coordinates, afterDDL *binlog.Coordinates) *client.Scanner {
	var inflater binlog.Inflater
	onEvent := func(e binlog.Event, start binlog.Coordinates) error {
		if binlog.IsGTID(e.Type) {
			if *afterDDL == end { // this is the first transaction since the DDL
				*afterDDL = start
			}
			return nil
		}

		event, err := binlog.ParseStatement(&e, &inflater)
		if err != nil {
			return err
		}
		s, err := d.tables.parseStatement(event, false) // only the column lists depend on whether it is ineffective
		if err != nil {
			return err
		}

		ddl := sqltext.ParseDDL(s.text, s.schema, d.tables.server.FoldsNames)
		changes := func(o outbox) bool { return ddl.Touches(o.TableName) && !ddl.IfNotExists }
		if slices.ContainsFunc(d.tables.outboxes, changes) {
			*afterDDL = end // until another transaction begins
		}
		return nil
	}

	*afterDDL = binlog.FileStart(end.File)
	return &client.Scanner{
		At:      *afterDDL,
		End:     end,
		Wants:   func(eventType byte) bool { return binlog.IsGTID(eventType) || isQuery(eventType) },
		OnEvent: onEvent,
	}
}

func isQuery(eventType byte) bool {
	return eventType == binlog.EventQuery || eventType == binlog.EventQueryCompressed
}

// maxScannedStatements bounds the memory of a scannedRange.
const maxScannedStatements = 20_000

// scannedRange caches the statements that move or alter tables, for the part of the binlog between from and to. It
// keeps a connector with many tables from scanning the same binlog for the history of each.
//
// Say that table a has a row at offset 100, and its scan ends at 900. The DDL statements from 100 to 900 are cached. If
// table b has a row at 300, its history takes those after 300 from the cache, and its scan begins at 900.
type scannedRange struct {
	from, to   binlog.Coordinates
	statements []scannedStatement
}

type scannedStatement struct {
	end binlog.Coordinates
	ddl sqltext.DDL
}

// begin prepares for a scan from a position. A range must have no holes, so it starts over unless it ends there.
func (r *scannedRange) begin(at binlog.Coordinates) {
	if at != r.to {
		*r = scannedRange{from: at, to: at}
	}
}

// add extends the range by a statement. A range that has grown too large starts over.
func (r *scannedRange) add(end binlog.Coordinates, ddl *sqltext.DDL) {
	if ddl.MovesTables() || ddl.Altered != nil {
		r.statements = append(r.statements, scannedStatement{end: end, ddl: *ddl})
	}
	r.to = end
	if len(r.statements) > maxScannedStatements {
		*r = scannedRange{from: end, to: end}
	}
}

func (r *scannedRange) contains(at binlog.Coordinates) bool {
	if r.to.File == "" { // nothing has been scanned yet
		return false
	}
	return !at.Before(r.from) && at.Before(r.to)
}

// extend applies the cached statements to a history that ends inside the range, so that it ends with the range. It
// fails if one of them may have changed the table's definition.
func (r *scannedRange) extend(h TableHistory) (TableHistory, error) {
	if !r.contains(h.At) {
		return h, nil
	}
	for i := range r.statements {
		s := &r.statements[i]
		if !h.At.Before(s.end) { // the history has it already
			continue
		}
		if survived := h.apply(&s.ddl); !survived {
			return h, h.changedAt(s.end)
		}
	}
	h.At = r.to
	return h, nil
}

// extendHistory extends a history to the end of the binlog. It uses the cached range as far as that goes, and scans
// only the rest.
func (c *tableCache) extendHistory(h TableHistory) (TableHistory, error) {
	if c.hasFewTables() { // each table scans for itself, without the cache
		return c.lookup.History(h)
	}

	h, err := c.scanned.extend(h)
	if err != nil {
		return h, err
	}

	c.scanned.begin(h.At)
	h.scanned = &c.scanned // the scan adds each statement that it finds to the cache
	h, err = c.lookup.History(h)
	h.scanned = nil
	if err != nil {
		return h, err
	}
	c.scanned.to = h.At // the scan may have gone on after the last statement
	return h, nil
}
