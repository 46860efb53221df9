package listing

import (
	"fmt"
	"strings"
	"time"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/creation"
	"github.com/outboxd/outboxd/source/database"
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
	// Timestamp returns the column that the records take their time from, or "". It may be nil.
	Timestamp func(*source.Table) string
	// IsIndexed reports whether an index begins with a column, and can sort the table by it.
	IsIndexed func(column string) (bool, error)
	// Read runs a query, given without its SELECT. Each row belongs to visit.
	Read func(query string, visit func(source.Row)) error
	// Defaults returns database.RowSample.Defaults.
	Defaults func() (map[string]string, error)
}

// Newest implements TableReader.NewestRows. The first named tables are those that OUTBOXD_TABLES names, and the tenants
// follow. After an error, the rows that were found before it are returned too.
func Newest[Name any](tables []Name, named int, open func(Name) (Sampled, error)) (rows []source.Row, _ error) {
	for _, name := range tables {
		if len(rows) == named+sampledTenants {
			break
		}
		t, err := open(name)
		if err != nil {
			return rows, err
		}
		newest, err := t.newest()
		if err != nil {
			return rows, err
		}
		rows = append(rows, newest...)
	}
	return rows, nil
}

// newest returns the table's newest row, if it has one. That is the one with the greatest key, if that is a number. Any
// other key may be a random UUID, so the creation time decides. Without an index on that, sorting a large table would
// burden the server. Only the rows with the greatest keys are then compared, which suffices for a small table, and for
// keys that begin with a time.
func (t Sampled) newest() ([]source.Row, error) {
	var rows []source.Row
	switch created, indexed := t.creationOrder(); {
	case indexed:
		rows = t.latest(1, created)
	case created != "" && len(t.Key) > 0:
		key := strings.Join(t.quoted(t.Key, ""), ", ")
		// The outer query reads the whole row, so that the inner ones need not read a payload.
		rows, _ = t.read(fmt.Sprintf("WHERE (%[1]s) = (SELECT %[1]s FROM (SELECT %[1]s, %[2]s AS outboxd_created FROM %[3]s ORDER BY %[4]s LIMIT %[5]d) recent"+
			" WHERE outboxd_created IS NOT NULL ORDER BY outboxd_created DESC, %[4]s LIMIT 1)",
			key, t.Quote(created), t.From, strings.Join(t.quoted(t.Key, " DESC"), ", "), recentRows)) // the next query reports a lasting error
	}
	if len(rows) > 0 {
		return rows, nil
	}
	return t.first(1, t.Key, "DESC")
}

// creationOrder returns the creation time column, or "" if the table has none or its key is a number.
func (t Sampled) creationOrder() (column string, indexed bool) {
	if t.hasNumberedKey() {
		return "", false
	}
	var configured string
	if t.Timestamp != nil {
		configured = t.Timestamp(t.Table)
	}
	if column, _ = creation.Column(t.Table, configured); column == "" {
		return "", false
	}
	indexed, err := t.IsIndexed(column)
	return column, indexed && err == nil
}

// latest returns the n rows with the highest values of a column. It returns none if that fails, as it does after
// SampleTimeout without a usable index. The rows by key are then better than none.
func (t Sampled) latest(n int, column string) []source.Row {
	rows, err := t.read(fmt.Sprintf("WHERE %[1]s IS NOT NULL ORDER BY %[1]s DESC LIMIT %d", t.Quote(column), n))
	if err != nil {
		return nil
	}
	return rows
}

// SampleRows implements database.TableReader.
func SampleRows[Name any](
	tables []Name,
	sortBy func(*source.Table) string,
	open func(Name) (Sampled, error),
) (samples []database.RowSample, _ error) {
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

func (t Sampled) sample(sortBy string) (s database.RowSample, err error) {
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
	if created, indexed := t.creationOrder(); sortBy == "" && indexed {
		sortBy = created
	}
	if sortBy != "" && !t.hasNumberedKey() {
		if sorted := t.latest(n, sortBy); len(sorted) > 0 {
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
func (t Sampled) first(n int, columns []string, direction string) ([]source.Row, error) {
	order := ""
	if len(columns) > 0 {
		order = "ORDER BY " + strings.Join(t.quoted(columns, " "+direction), ", ") + " "
	}
	return t.read(fmt.Sprintf("%sLIMIT %d", order, n))
}

// quoted returns each of the columns, quoted and followed by suffix.
func (t Sampled) quoted(columns []string, suffix string) []string {
	all := make([]string, len(columns))
	for i, name := range columns {
		all[i] = t.Quote(name) + suffix
	}
	return all
}

// read returns the rows of the query that ends with clauses.
func (t Sampled) read(clauses string) (rows []source.Row, err error) {
	size := 0
	err = t.Read(strings.Join(t.Columns, ", ")+" FROM "+t.From+" "+clauses, func(row source.Row) {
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
