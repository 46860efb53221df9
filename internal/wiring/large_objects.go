package wiring

import (
	"context"
	"fmt"
	"math"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/base/advice"
	"github.com/outboxd/outboxd/internal/contract/finding"
	"github.com/outboxd/outboxd/internal/contract/tenant"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
)

const (
	firstUserOID = 16384 // Postgres gives no lower number to a large object
	// largeObjectLookups is how many lookups in vain show that a table's payloads are ordinary numbers.
	largeObjectLookups = 3
	largeObjectTimeout = 5 * time.Second
)

// LargeObjects recognizes a text payload that is only the number of a Postgres large object, which is what Hibernate
// stores for a String with @Lob. The table's definition does not show that. So if payloads look like such numbers, the
// catalog is asked whether the objects exist. They may exist by coincidence, so no event is rejected.
//
// Only Watch is safe for concurrent use.
type LargeObjects struct {
	parts  *Parts
	report func(preflight.Result) // called once for a table

	mu       sync.Mutex
	payloads map[*source.Table]int // the results of Column
	tables   map[tenant.Name]*numericTable
}

// numericTable is a table that has had a number as a payload.
type numericTable struct {
	first    uint32 // the first number that Watch has seen
	seen     int    // by Watch
	misses   int    // lookups in vain
	reported bool
}

// FindLargeObjects returns a LargeObjects that connects only when it needs to.
func (p *Parts) FindLargeObjects(report func(preflight.Result)) *LargeObjects {
	return &LargeObjects{parts: p, report: report, payloads: map[*source.Table]int{}, tables: map[tenant.Name]*numericTable{}}
}

// Watch examines the first number among each table's consecutive rows.
func (l *LargeObjects) Watch(ctx context.Context, rows []source.Row) {
	l.mu.Lock()
	defer l.mu.Unlock()
	column := -1
	for i := range rows {
		if i == 0 || rows[i].Table != rows[i-1].Table {
			column = l.Column(rows[i].Table)
		}
		number, ok := numberIn(&rows[i], column)
		if !ok {
			continue
		}
		column = -1 // until the next table
		t := l.table(rows[i].Table)
		t.seen++
		if t.seen == 1 {
			t.first = number
		}
		// The log can show a commit before the catalog does, and a lookup can fail, so it is repeated later.
		if !t.reported && (t.seen == 1 || t.seen == 10 || t.seen == 1000) {
			_, _ = l.Confirm(ctx, rows[i].Table, []uint32{t.first})
		}
	}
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
	db, err := l.parts.NewSource(nil, zap.NewNop())
	if err != nil {
		return false, err
	}
	ctx, cancel := context.WithTimeout(ctx, largeObjectTimeout)
	defer cancel()
	existing, err := db.Capabilities().CountLargeObjects(ctx, numbers)
	switch {
	case err != nil:
		return false, err
	case existing <= len(numbers)/2:
		t.misses++
		return false, nil
	case !t.reported:
		t.reported = true
		l.report(l.describe(table))
	}
	return true, nil
}

func (l *LargeObjects) table(t *source.Table) *numericTable {
	name := tenant.Name{Schema: t.Schema, Name: t.Name}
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

func (l *LargeObjects) describe(t *source.Table) preflight.Result {
	quote := func(name string) string { return `"` + strings.ReplaceAll(name, `"`, `""`) + `"` }
	column := t.Columns[l.Column(t)].Name
	convert := fmt.Sprintf("UPDATE %s.%s o SET %s = convert_from(lo_get(m.oid), 'UTF8') FROM pg_largeobject_metadata m WHERE o.%[3]s = m.oid::text",
		quote(t.Schema), quote(t.Name), quote(column))
	if id, _, _ := routing.IDColumns(l.parts.Config)(t); id != "" {
		convert += " RETURNING o." + quote(id)
	}
	return finding.Warn("record.preview",
		fmt.Sprintf("column %q of table %s holds the numbers of large objects, so consumers get a number instead of the payload", column, t),
		advice.Detail("Hibernate stores a String with @Lob that way."),
		advice.Risk("Only these rows refer to the payloads, so do not delete them or run vacuumlo."),
		advice.Do("Remove @Lob. Use a plain String or @JdbcTypeCode(SqlTypes.LONGVARCHAR) for a text column, and @JdbcTypeCode(SqlTypes.JSON) for json or jsonb."),
		advice.SQL("Once that is deployed, suspend any purging, and copy the payloads into their rows as the application's user:", convert),
		advice.Do("Publish those rows again with `outboxd replay --id ID` or `outboxd replay --since TIME`. They arrive after newer events. With `outboxd dev`, delete the topic and restart it instead."),
		advice.Do("The numbers stay in the topic, so have consumers skip those records without storing their ids."))
}
