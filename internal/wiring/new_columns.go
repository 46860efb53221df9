package wiring

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/tenant"
	"github.com/outboxd/outboxd/transform"
)

const (
	// definitionLifetime is how long a table's definition is reused. Without that, each parked row and each batch of
	// rejected rows would cost a connection.
	definitionLifetime = 5 * time.Second
	// clockMargin allows for the difference between the database's clock and ours.
	clockMargin = time.Minute
)

// NewColumns gives a NULL to a row of the log for each published column that was added to its table afterwards. A
// column that has taken over the key, the topic or the type gets the value of the former one instead.
//
// Say that row 7 is inserted, the column meta is added, and the connector starts with OUTBOXD_COLUMN_HEADERS=meta. Row
// 7 lacks that column. So would a row from after it was dropped, or from before it was renamed, but those must be
// rejected. Only the table's current definition tells them apart, so it is looked up if a row does not suit the
// settings.
//
// It is safe for concurrent use.
type NewColumns struct {
	cfg    *config.Config
	lookUp func(context.Context, *source.Table) (*source.Table, error)

	mu          sync.Mutex
	incomplete  map[*source.Table]bool // the results of lacksOnlyOptionalColumns
	definitions map[string]definition  // by table name
}

type definition struct {
	table  *source.Table
	readAt time.Time
}

// FindNewColumns returns a NewColumns that connects only when it needs to.
func (p *Parts) FindNewColumns() *NewColumns {
	return &NewColumns{cfg: p.Config, lookUp: func(ctx context.Context, t *source.Table) (*source.Table, error) {
		db, err := p.NewDatabase(nil, zap.NewNop())
		if err != nil {
			return nil, err
		}
		return db.Definition(ctx, t.TableName)
	}}
}

// AddTo extends the rows in place. An error is temporary.
func (n *NewColumns) AddTo(ctx context.Context, rows []source.Row) (err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	var logged *source.Table
	var extended extension
	received := time.Now()
	for i := range rows {
		row := &rows[i]
		if row.Table != logged {
			logged = row.Table
			extended, err = n.extension(ctx, logged, rows[len(rows)-1].Tx, received)
			if err != nil {
				return err
			}
		}
		if len(extended.from) == 0 {
			continue
		}
		row.Table = extended.table
		row.Values = slices.Clip(row.Values)
		for _, former := range extended.from {
			value := source.Value{State: source.Null}
			if former >= 0 {
				value = row.Values[former]
			}
			row.Values = append(row.Values, value)
		}
	}
	return nil
}

// An extension is a logged table with its new columns. The zero value means that there are none.
type extension struct {
	table *source.Table
	from  []int // for each new column: the logged one that supplies its value, or -1
}

// extension returns that of logged. last is the last transaction of a batch, and
// received is when that batch had arrived.
func (n *NewColumns) extension(ctx context.Context, logged *source.Table, last *source.Tx, received time.Time) (extension, error) {
	incomplete, known := n.incomplete[logged]
	if !known {
		if n.incomplete == nil || len(n.incomplete) > 2*tenant.Limit {
			n.incomplete = map[*source.Table]bool{}
			n.definitions = map[string]definition{}
		}
		incomplete = n.lacksOnlyOptionalColumns(logged)
		n.incomplete[logged] = incomplete
	}
	if !incomplete {
		return extension{}, nil
	}

	if d := n.definitions[logged.String()]; time.Since(d.readAt) < definitionLifetime {
		// A definition that is older than the rows may have a column that was dropped before them.
		followsRows := d.readAt.After(received) || d.readAt.Sub(last.CommitAt) > clockMargin
		if extended := n.extend(logged, d.table); len(extended.from) == 0 || followsRows {
			return extended, nil
		}
	}
	readAt := time.Now()
	current, err := n.lookUp(ctx, logged)
	if fault.Is(err, fault.CodeTableMissing) || fault.Is(err, fault.CodeGrantMissing) {
		current, err = logged, nil // the router rejects the rows
	}
	if err != nil {
		return extension{}, fmt.Errorf("look for new columns of %s: %w", logged, err)
	}
	n.definitions[logged.String()] = definition{current, readAt}
	return n.extend(logged, current), nil
}

// lacksOnlyOptionalColumns reports whether t does not suit the settings, but has the id, the payload and the filter's
// column. A NULL in one of those could make the event anonymous, make it a tombstone, or leave it out.
func (n *NewColumns) lacksOnlyOptionalColumns(t *source.Table) bool {
	if _, err := routing.MappedColumns(n.cfg, t); err == nil || t.Schema == "" { // a logical message has no table
		return false
	}
	event, _ := n.cfg.EventOf(t.Schema, t.Name)
	required, err := transform.New(transform.Config{
		Columns: transform.Columns{
			ID: event.Columns.ID, RowID: event.Columns.RowID, Payload: event.Columns.Payload,
			AggregateID: transform.None, AggregateType: transform.None, EventType: transform.None,
		},
		Memory: n.cfg.Remembered,
		Filter: transform.Filter(event.Filter),
		Topic:  "any",
	})
	if err == nil {
		_, err = required.Describe(t)
	}
	return err == nil
}

// extend returns logged with the published columns that only current has.
func (n *NewColumns) extend(logged, current *source.Table) extension {
	published, err := routing.MappedColumns(n.cfg, current)
	if err != nil {
		return extension{}
	}
	formers := routing.FormerColumns(n.cfg, current)
	mayBeRenamed := slices.ContainsFunc(logged.Columns, func(c source.Column) bool { return current.Column(c.Name) < 0 })
	event, _ := n.cfg.EventOf(logged.Schema, logged.Name)
	extended := extension{table: &source.Table{Schema: logged.Schema, Name: logged.Name, Columns: slices.Clone(logged.Columns), InsertsOnly: logged.InsertsOnly}}
	for _, c := range current.Columns {
		if logged.Column(c.Name) >= 0 || !slices.Contains(published, c.Name) {
			continue
		}
		former := logged.Column(formers[c.Name])
		if former >= 0 {
			c.Type, c.Kind = logged.Columns[former].Type, logged.Columns[former].Kind
		} else if mayBeRenamed || (c.NotNull && c.Name != event.Columns.Headers) {
			// The table gives the row the default of a NOT NULL column. For headers that is usually {}, which means the same.
			return extension{}
		}
		c.NotNull = false
		extended.table.Columns = append(extended.table.Columns, c)
		extended.from = append(extended.from, former)
	}
	return extended
}
