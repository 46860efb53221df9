package listing

import (
	"fmt"
	"strings"
	"time"

	"github.com/outboxd/outboxd/internal/contract/capability"
	"github.com/outboxd/outboxd/source"
)

// SampleTimeout limits each query for a sample.
const SampleTimeout = 5 * time.Second

// sampledTenants is how many of a pattern's tables Newest shows.
const sampledTenants = 3

// The limits of SampleRows.
const (
	sampledTables = 5
	recentRows    = 1000
	oldestRows    = 20
	sampleBytes   = 4 << 20 // of one query's rows; the rest are dropped
)

// Sampled is a table from which a few rows are read.
type Sampled struct {
	Table   *source.Table
	From    string   // its quoted name
	Columns []string // the expressions that read its columns
	Key     []string // the names of the columns of its key, if it has one
	Quote   func(column string) string
	// Read runs a query, given without its SELECT. Each row belongs to visit.
	Read func(query string, visit func(source.Row)) error
	// Defaults returns capability.RowSample.Defaults.
	Defaults func() (map[string]string, error)
}

// Newest implements source.Sampler. The first named tables are those that OUTBOXD_TABLES names, and the tenants follow.
// A table's newest row is the one with the greatest key, or any row if it has no key. After an error, the rows that were
// found before it are returned too.
func Newest[Name any](tables []Name, named int, open func(Name) (Sampled, error)) (rows []source.Row, _ error) {
	for _, name := range tables {
		if len(rows) == named+sampledTenants {
			break
		}
		t, err := open(name)
		if err != nil {
			return rows, err
		}
		newest, err := t.first(1, t.Key, "DESC")
		if err != nil {
			return rows, err
		}
		rows = append(rows, newest...)
	}
	return rows, nil
}

// SampleRows implements capability.SampleRows.
func SampleRows[Name any](
	tables []Name,
	sortBy func(*source.Table) string,
	open func(Name) (Sampled, error),
) (samples []capability.RowSample, _ error) {
	for _, name := range tables {
		if len(samples) == sampledTables {
			break
		}
		t, err := open(name)
		if err != nil {
			return samples, err
		}
		s, err := t.sample(sortBy(t.Table))
		if err != nil {
			return samples, err
		}
		if len(s.Recent) > 0 {
			samples = append(samples, s)
		}
	}
	return samples, nil
}

func (t Sampled) sample(sortBy string) (s capability.RowSample, err error) {
	if s.Oldest, err = t.first(oldestRows, t.Key, "ASC"); err != nil || len(s.Oldest) == 0 {
		return s, err
	}
	size := 1
	for _, row := range s.Oldest {
		size += rowBytes(row)
	}
	n := min(recentRows, 1+sampleBytes*len(s.Oldest)/size) // the server would send large rows only for them to be dropped
	if s.Recent, err = t.first(n, t.Key, "DESC"); err != nil {
		return s, err
	}
	if s.Defaults, err = t.Defaults(); err != nil {
		return s, err
	}
	if sortBy != "" && !t.hasNumberedKey() {
		// Without an index, a large table takes too long. The rows by key are then better than none.
		if sorted, err := t.first(n, []string{sortBy}, "DESC"); err == nil && len(sorted) > 0 {
			s.Recent = sorted
		}
	}
	return s, nil
}

func (t Sampled) hasNumberedKey() bool {
	if len(t.Key) == 0 {
		return false
	}
	i := t.Table.Column(t.Key[0])
	return i >= 0 && t.Table.Columns[i].Kind == source.Number
}

// first returns the first n rows in the order of some columns, or any rows if there are none.
func (t Sampled) first(n int, columns []string, direction string) (rows []source.Row, err error) {
	query := strings.Join(t.Columns, ", ") + " FROM " + t.From
	if len(columns) > 0 {
		order := make([]string, len(columns))
		for i, name := range columns {
			order[i] = t.Quote(name) + " " + direction
		}
		query += " ORDER BY " + strings.Join(order, ", ")
	}
	size := 0
	err = t.Read(fmt.Sprintf("%s LIMIT %d", query, n), func(row source.Row) {
		if size <= sampleBytes {
			rows, size = append(rows, row), size+rowBytes(row)
		}
	})
	return rows, err
}

func rowBytes(row source.Row) (size int) {
	for _, v := range row.Values {
		size += len(v.Data)
	}
	return size
}
