package wiring

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/tenant"
	"github.com/outboxd/outboxd/transform"
)

const (
	firstUserOID = 16384 // Postgres gives no lower number to a large object
	// largeObjectLookups is how many lookups in vain show that a table's payloads are ordinary numbers.
	largeObjectLookups = 3
	largeObjectTimeout = 5 * time.Second
)

// LargeObjects recognizes a text payload that is only the number of a Postgres large object, which is what Hibernate
// stores for a String with @Lob. The table's definition does not show that. So if payloads look like such numbers, the
// catalog is asked.
//
// Resolve stops publishing, so it needs proof that the object is the row's. Confirm only keeps rows from being purged,
// and updates may long since have erased that proof, so it asks only whether the objects exist.
//
// Only Resolve is safe for concurrent use.
type LargeObjects struct {
	// WarnsOnly makes Resolve report a table instead of returning a fault.
	WarnsOnly bool

	parts  *Parts
	report func(preflight.Result) // called once for a table

	mu       sync.Mutex
	payloads map[*source.Table]int // the results of Column
	tables   map[source.TableName]*numericTable
	router   *transform.Router // nil until a payload is a number
}

// numericTable is a table that has had a number as a payload.
type numericTable struct {
	misses   int // lookups of Confirm in vain
	reported bool
	unseen   []database.NumericPayload // the last one, if Resolve has to look it up again
}

// FindLargeObjects returns a LargeObjects that connects only when it needs to.
func (p *Parts) FindLargeObjects(report func(preflight.Result)) *LargeObjects {
	return &LargeObjects{parts: p, report: report, payloads: map[*source.Table]int{}, tables: map[source.TableName]*numericTable{}}
}

// Resolve fails if a row refers to a large object. The log keeps the number after an operator has copied the object
// into its row, so such a row gets its payload from the table, in place. An error that is no fault is temporary.
func (l *LargeObjects) Resolve(ctx context.Context, rows []source.Row) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	var numeric map[*source.Table][]*source.Row
	column := -1
	for i := range rows {
		if i == 0 || rows[i].Table != rows[i-1].Table {
			column = l.Column(rows[i].Table)
		}
		if _, ok := numberIn(&rows[i], column); ok && l.isEvent(&rows[i]) {
			if numeric == nil {
				numeric = map[*source.Table][]*source.Row{}
			}
			numeric[rows[i].Table] = append(numeric[rows[i].Table], &rows[i])
		}
	}
	for t, rows := range numeric {
		if err := l.resolveTable(ctx, t, rows); err != nil {
			return err
		}
	}
	return nil
}

func (l *LargeObjects) isEvent(row *source.Row) bool {
	if l.router == nil {
		l.router, _ = routing.NewRouter(l.parts.Config) // Column has found the payload with the same settings
	}
	return l.router.Selects(row)
}

func (l *LargeObjects) resolveTable(ctx context.Context, t *source.Table, rows []*source.Row) error {
	state := l.table(t)
	if state.reported && l.WarnsOnly {
		return nil
	}
	mapping, _ := l.router.Describe(t)
	idColumn, column := t.Column(mapping.RowID), l.Column(t)
	payloads := make([]database.NumericPayload, len(rows))
	for i, row := range rows {
		payloads[i].Number, _ = numberIn(row, column)
		payloads[i].XID = row.Tx.XID
		if idColumn >= 0 {
			payloads[i].ID = row.Values[idColumn].Data
		}
	}
	payloads = slices.Concat(payloads, state.unseen)

	db, err := l.parts.NewDatabase(nil, zap.NewNop())
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if err := db.(database.Postgres).FindLargeObjects(ctx, t, idColumn, column, payloads); err != nil {
		return err
	}
	state.unseen = nil
	if last := payloads[len(rows)-1]; last.Unseen && !last.IsObject {
		state.unseen = []database.NumericPayload{{Number: last.Number, ID: bytes.Clone(last.ID), XID: last.XID}}
	}
	for i, p := range payloads {
		switch {
		case p.Content != nil && i < len(rows):
			rows[i].Values[column].Data = p.Content
		case p.IsObject && !l.WarnsOnly:
			return l.refuse(t, p.Grant)
		case p.IsObject, p.MayBe:
			l.warn(t)
		}
	}
	return nil
}

// Number returns a row's payload if that could be the number of a large object.
func (l *LargeObjects) Number(row *source.Row) (uint32, bool) {
	return numberIn(row, l.Column(row.Table))
}

func numberIn(row *source.Row, column int) (uint32, bool) {
	if column < 0 {
		return 0, false
	}
	var number uint64
	for _, digit := range row.Values[column].Data { // strconv would allocate its errors
		number = 10*number + uint64(digit-'0')
		if digit < '0' || digit > '9' || number > math.MaxUint32 {
			return 0, false
		}
	}
	return uint32(number), number >= firstUserOID
}

// Confirm reports whether most of a table's numbers are those of large objects.
func (l *LargeObjects) Confirm(ctx context.Context, table *source.Table, numbers []uint32) (bool, error) {
	t := l.table(table)
	if len(numbers) == 0 || (t.misses >= largeObjectLookups && !t.reported) {
		return false, nil
	}
	db, err := l.parts.NewDatabase(nil, zap.NewNop())
	if err != nil {
		return false, err
	}
	ctx, cancel := context.WithTimeout(ctx, largeObjectTimeout)
	defer cancel()
	existing, err := db.(database.Postgres).CountLargeObjects(ctx, numbers)
	switch {
	case err != nil:
		return false, err
	case existing <= len(numbers)/2:
		t.misses++
		return false, nil
	}
	l.warn(table)
	return true, nil
}

func (l *LargeObjects) table(t *source.Table) *numericTable {
	name := t.TableName
	if l.tables[name] == nil {
		l.tables[name] = &numericTable{}
	}
	return l.tables[name]
}

// Column returns the index of a table's payload, or -1 if that cannot hold such numbers.
func (l *LargeObjects) Column(t *source.Table) int {
	column, known := l.payloads[t]
	if known {
		return column
	}
	if len(l.payloads) > 2*tenant.Limit { // each version of a table is another key
		clear(l.payloads)
	}
	column = -1
	if !l.parts.Source.MySQL() && t.Schema != "" { // a logical message has no table
		mapping, _ := routing.Describe(l.parts.Config, t) // validation reports an unusable table
		name, _, _ := strings.Cut(mapping.Payload, "|")
		if i := t.Column(name); i >= 0 && t.Columns[i].Kind == source.Text {
			column = i
		}
	}
	l.payloads[t] = column
	return column
}

func (l *LargeObjects) refuse(t *source.Table, grant string) error {
	return fault.New(fault.CodeEventRefused, fault.ExitRefused, nil, l.headline(t), l.conversion(t),
		fault.SQL("If the application deletes its rows, or outboxd may not read them, also let it read the objects. This grants all of that user's newer ones:", grant),
		fault.Do("Then start outboxd. It publishes the waiting events with their payloads, in their order."))
}

// warn reports, once, a table whose numbers may have been published.
func (l *LargeObjects) warn(t *source.Table) {
	if l.table(t).reported {
		return
	}
	l.table(t).reported = true
	l.report(preflight.Warn("record.preview", l.headline(t), l.conversion(t),
		fault.Do("If the numbers were published, send those rows again with `outboxd replay --id ID` or `outboxd replay --since TIME`. They arrive after newer events. With `outboxd dev`, delete the topic and restart it instead."),
		fault.Do("The numbers stay in the topic, so have consumers skip those records without storing their ids.")))
}

func (l *LargeObjects) headline(t *source.Table) string {
	return fmt.Sprintf("column %q of table %s holds the numbers of large objects, which consumers would get instead of the payload", t.Columns[l.Column(t)].Name, t)
}

// conversion returns the steps that put the payloads into their rows.
func (l *LargeObjects) conversion(t *source.Table) fault.Advice {
	quote := func(name string) string { return `"` + strings.ReplaceAll(name, `"`, `""`) + `"` }
	convert := fmt.Sprintf("UPDATE %s.%s o SET %s = convert_from(lo_get(m.oid), 'UTF8') FROM pg_largeobject_metadata m WHERE o.%[3]s = m.oid::text",
		quote(t.Schema), quote(t.Name), quote(t.Columns[l.Column(t)].Name))
	if id, _, _ := routing.IDColumns(l.parts.Config)(t); id != "" {
		convert += " RETURNING o." + quote(id)
	}
	return fault.Join(
		fault.Detail("Hibernate stores a String with @Lob that way."),
		fault.Risk("Nothing is lost while the objects exist, so do not delete them or run vacuumlo until outboxd has published their events."),
		fault.Do("Remove @Lob. Use a plain String or @JdbcTypeCode(SqlTypes.LONGVARCHAR) for a text column, and @JdbcTypeCode(SqlTypes.JSON) for json or jsonb."),
		fault.SQL("Once that is deployed, suspend any purging, and copy the payloads into their rows as the application's user:", convert+";"))
}
