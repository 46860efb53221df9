package txn

import (
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// TableHistory is what the binlog shows of a table between one of its rows and a later position.
//
// If the binlog does not name columns, the table's current definition applies to a row only if nothing has changed it
// since. CREATE_TIME reveals many changes but not all: the table that gh-ost or pt-osc renames into place may be older
// than the row. So each time columns are read from the catalog, the binlog is scanned from the row to its end.
type TableHistory struct {
	At       binlog.Coordinates // the later position
	Name     sqltext.TableName  // of the table there
	renames  int
	altered  bool     // a logged statement accounts for a new CREATE_TIME or other indexes
	modified []string // columns redefined with the same name and ordinal, in lower case
}

// apply extends the history by a statement. It reports false if the table's definition may not have survived it.
func (h *TableHistory) apply(ddl *sqltext.DDL) bool {
	if slices.Contains(ddl.Altered, h.Name) {
		if ddl.ChangesColumns {
			return false
		}
		h.altered, h.modified = true, slices.Concat(h.modified, ddl.Modified)
	}
	switch to := ddl.Destination(h.Name); to {
	case sqltext.TableName{}:
		return false
	case h.Name:
		return !ddl.Occupies(to) || ddl.IfNotExists
	default:
		h.Name, h.altered = to, true
		h.renames++
		return true
	}
}

// HistoryScanner returns a scanner that applies the statements from h.At to end to h, and fails at one that may have
// changed the table's columns.
func (d *Decoder) HistoryScanner(h *TableHistory, end binlog.Coordinates) *client.Scanner {
	start := h.At
	x := &client.Scanner{At: start, End: end, Wants: isQuery}
	var inflater binlog.Inflater
	x.OnEvent = func(e binlog.Event, _ binlog.Coordinates) error {
		if !start.Before(x.At) { // beyond 4 GiB the scan begins at the start of the file
			return nil
		}
		s, err := binlog.ParseStatement(e, &inflater)
		if err != nil {
			return err
		}
		text, err := d.tables.charsets.statementText(s)
		if err != nil {
			return err
		}
		if ddl := sqltext.ParseDDL(text, string(s.Schema), d.tables.server.FoldsNames); !h.apply(&ddl) {
			return client.SchemaUnknownError(h.Name, fmt.Sprintf("the statement at %s dropped it or may have changed its columns", x.At), x.At)
		}
		return nil
	}
	return x
}

func isQuery(eventType byte) bool {
	return eventType == binlog.EventQuery || eventType == binlog.EventQueryCompressed
}
