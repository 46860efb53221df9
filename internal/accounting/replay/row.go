package replay

import (
	"errors"

	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/transform"
)

// routedRow is a row that was listed from an outbox table, with the message that a replay would publish for it.
type routedRow struct {
	*database.Listed
	table   *tableInfo
	id      []byte        // the value of table.idColumn, or else the event id
	message sink.Message  // only the topic and key, as far as they are known, if refusal is set
	refusal *sink.Refusal // why the router rejects the row, or nil
}

// createdMicros returns the row's creation time in Unix microseconds, or 0 if it is unknown.
func (r *routedRow) createdMicros() int64 {
	if r.Made.IsZero() {
		return 0
	}
	return r.Made.UnixMicro()
}

// orderMatters reports whether the row may share its record key with another, so that its order matters.
func (r *routedRow) orderMatters() bool { return r.message.Key != nil && !r.table.keyedByID }

// tableInfo holds the properties of a table that every row needs.
type tableInfo struct {
	*source.Table
	name           string
	idColumn       int    // -1: the event id identifies the row
	keyedByID      bool   // the table has no aggregate id, so each event is its own aggregate
	positionHeader string // the header that holds the log position; "" if its records have none
}

// rowRouter converts listed rows as the connector would.
type rowRouter struct {
	cfg    *config.Config
	router *transform.Router
	delays *routing.Delays
	table  *tableInfo // of the previous row
}

func newRowRouter(c *config.Config) (*rowRouter, error) {
	router, err := routing.NewRouter(c)
	if err != nil {
		return nil, err
	}
	return &rowRouter{cfg: c, router: router, delays: routing.NewDelays(c)}, nil
}

// route converts a row. A rejection is not an error here, but is kept in the result, because it matters only if the
// replay goes on to select the row.
func (r *rowRouter) route(listed *database.Listed) (routedRow, error) {
	if r.table == nil || r.table.Table != listed.Table {
		mapping, err := r.router.Describe(listed.Table)
		if err != nil {
			return routedRow{}, err
		}
		settings, _ := r.cfg.EventOf(listed.Table.Schema, listed.Table.Name)
		r.table = &tableInfo{
			Table:          listed.Table,
			name:           listed.Table.String(),
			idColumn:       listed.Table.Column(mapping.RowID),
			keyedByID:      mapping.AggregateID == "",
			positionHeader: settings.HeaderAlias("position"),
		}
	}

	message, err := collect.RouteOne(r.router, listed.Row)
	refusal, rejected := errors.AsType[*sink.Refusal](err)
	if err != nil && !rejected {
		return routedRow{}, err
	}
	id := message.ID
	if i := r.table.idColumn; i >= 0 {
		id = listed.Values[i].Data
	}
	return routedRow{Listed: listed, table: r.table, id: id, message: message, refusal: refusal}, nil
}
