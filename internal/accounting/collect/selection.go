package collect

import (
	"context"
	"encoding/hex"
	"errors"
	"regexp"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/transform"
)

// RequestedIDs holds the values of --id or --aggregate, and compares them with a row's id byte by byte. An SQL
// condition only narrows what is read, because the server's comparison may ignore case, or convert '1 OR 2' to the
// number 1.
type RequestedIDs struct {
	given []string // without duplicates
	// byRaw maps the bytes that a row may have to the given value. The value "0xff" has two keys: those four
	// characters, and the single byte 255. Likewise, a UUID has its text and its 16 bytes.
	byRaw map[string]string
	found map[string]bool // by given value
}

// NewRequestedIDs returns the set of values, which are written as cmdline.EventID writes an id.
func NewRequestedIDs(values []string) RequestedIDs {
	r := RequestedIDs{byRaw: map[string]string{}, found: map[string]bool{}}
	for _, v := range values {
		if _, duplicate := r.byRaw[v]; duplicate {
			continue
		}
		r.given = append(r.given, v)
		r.byRaw[v] = v
		if raw, ok := cmdline.BinaryID(v); ok {
			r.byRaw[string(raw)] = v
		}
	}
	return r
}

// Admits reports whether id was requested. If nothing was, it admits every id.
func (r *RequestedIDs) Admits(id []byte) bool {
	_, ok := r.byRaw[string(id)]
	return ok || len(r.given) == 0
}

// NoteFound records that a row has id.
func (r *RequestedIDs) NoteFound(id []byte) {
	if v, ok := r.byRaw[string(id)]; ok {
		r.found[v] = true
	}
}

// Missing returns the given values that no row had.
func (r *RequestedIDs) Missing() []string {
	return slices.DeleteFunc(slices.Clone(r.given), func(v string) bool { return r.found[v] })
}

// Aggregates selects the rows of the aggregates that --aggregate names, or every row if it names none.
type Aggregates struct {
	ids    RequestedIDs
	router *transform.Router // its keys are the plain aggregate ids, whatever OUTBOXD_KEY_FORMAT is
	mysql  bool
}

// NewAggregates returns the selection of the aggregates with these ids.
func NewAggregates(c *config.Config, ids []string) (*Aggregates, error) {
	plain := *c
	plain.KeyFormat = string(transform.FormatRaw)
	plain.TableOverrides = slices.Clone(c.TableOverrides)
	for i := range plain.TableOverrides {
		plain.TableOverrides[i].KeyFormat = plain.KeyFormat
	}
	router, err := routing.NewRouter(&plain)
	return &Aggregates{ids: NewRequestedIDs(ids), router: router, mysql: c.Source.MySQL()}, err
}

// Condition returns the SQL that narrows a listing to the aggregates, or "". It calls describe only if there are any.
func (a *Aggregates) Condition(describe func() ([]*source.Table, error)) (string, error) {
	if len(a.ids.given) == 0 {
		return "", nil
	}
	tables, err := describe()
	if err != nil {
		return "", err
	}
	return aggregateCondition(a.router, tables, a.ids.given, a.mysql), nil
}

// DescribeTables returns the tables that db lists, by a listing without rows.
func DescribeTables(ctx context.Context, db database.TableReader, columns ColumnsFunc) (tables []*source.Table, _ error) {
	describe := database.Listing{Where: "1 = 0", Columns: func(t *source.Table) (id, created string, err error) {
		tables = append(tables, t)
		return columns(t)
	}}
	err := db.List(ctx, describe, func([]database.Listed) error { return nil })
	return tables, err
}

// Take reports whether a row is selected. If so, its aggregate counts as found.
func (a *Aggregates) Take(row source.Row) (bool, error) {
	if len(a.ids.given) == 0 {
		return true, nil
	}
	message, err := RouteOne(a.router, row)
	if _, rejected := errors.AsType[*sink.Refusal](err); err != nil && !rejected {
		return false, err
	}
	a.ids.NoteFound(message.Key)
	return a.ids.Admits(message.Key), nil
}

// Missing returns the given ids of the aggregates that had no row.
func (a *Aggregates) Missing() []string { return a.ids.Missing() }

// aggregateCondition returns an SQL condition that holds for at least the rows of the given aggregates in each table.
// It only saves reading the other rows, and is empty unless one condition is certain to be valid for all the tables.
func aggregateCondition(router *transform.Router, tables []*source.Table, aggregates []string, mysql bool) string {
	condition := ""
	for i, t := range tables {
		mapping, err := router.Describe(t)
		if err != nil {
			return ""
		}
		column := t.Column(mapping.AggregateID)
		if column < 0 {
			return ""
		}
		forThisTable := inCondition(t.Columns[column], aggregates, mysql)
		if i > 0 && forThisTable != condition {
			return ""
		}
		condition = forThisTable
	}
	return condition
}

// inCondition returns "column IN (values)", or "" unless each value has a plainLiteral.
func inCondition(column source.Column, values []string, mysql bool) string {
	literals := make([]string, len(values))
	for i, v := range values {
		literals[i] = plainLiteral(column, v, mysql)
		if literals[i] == "" {
			return ""
		}
	}
	return quoteName(column.Name, mysql) + " IN (" + strings.Join(literals, ", ") + ")"
}

func quoteName(name string, mysql bool) string {
	quote := `"`
	if mysql {
		quote = "`"
	}
	return quote + strings.ReplaceAll(name, quote, quote+quote) + quote
}

// DeleteStatement returns the SQL that deletes the rows with some ids. It is "" if there are none, or if one would need
// escaping.
func DeleteStatement(t *source.Table, idColumn string, ids [][]byte, mysql bool) string {
	if len(ids) == 0 {
		return ""
	}
	column := t.Columns[t.Column(idColumn)]
	values := make([]string, len(ids))
	for i, id := range ids {
		if values[i] = string(id); column.Kind == source.Bytes {
			values[i] = "0x" + hex.EncodeToString(id)
		}
	}
	condition := inCondition(column, values, mysql)
	if condition == "" {
		return ""
	}
	return "DELETE FROM " + quoteName(t.Schema, mysql) + "." + quoteName(t.Name, mysql) + " WHERE " + condition
}

var (
	plainInteger = regexp.MustCompile(`^-?[0-9]{1,18}$`)
	plainUUID    = regexp.MustCompile(`^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)
	textType     = regexp.MustCompile(`^(text|character varying|varchar|character|char)(\(|$)`)
	// plainText needs no escaping in any SQL mode or character set.
	plainText = regexp.MustCompile(`^[A-Za-z0-9 _.,:;/@#+=|-]+$`)
)

// plainLiteral returns value as an SQL literal for the column, or "" if it would need escaping or might not fit the
// type. For a binary column it may return two literals, separated by a comma.
func plainLiteral(column source.Column, value string, mysql bool) string {
	raw, spellsBytes := cmdline.BinaryID(value)
	if column.Kind == source.Bytes {
		// The column may hold the text of the value, or the bytes that it spells.
		forms := []string{hex.EncodeToString([]byte(value))}
		if spellsBytes {
			forms = append(forms, hex.EncodeToString(raw))
		}
		if mysql {
			return "x'" + strings.Join(forms, "', x'") + "'"
		}
		return "decode('" + strings.Join(forms, "', 'hex'), decode('") + "', 'hex')"
	}
	// In any other column, 0x… may be the hexadecimal notation for unprintable text, which has no plain literal.
	if spellsBytes && strings.HasPrefix(value, "0x") {
		return ""
	}

	switch {
	case column.Kind == source.Number && plainInteger.MatchString(value):
		return value
	case column.Type == "uuid" && plainUUID.MatchString(value):
		return "'" + value + "'"
	case textType.MatchString(column.Type) && plainText.MatchString(value):
		return "'" + value + "'"
	}
	return ""
}

// BothConditions returns the conjunction of two SQL conditions, either of which may be empty.
func BothConditions(a, b string) string {
	if a == "" || b == "" {
		return a + b
	}
	return "(" + a + "\n) AND (" + b + "\n)" // a condition may end in a line comment
}

// RouteOne returns a row's message or, with an error, as much of it as is known.
func RouteOne(router *transform.Router, row source.Row) (sink.Message, error) {
	messages, err := router.Route([]source.Row{row}, nil)
	if err == nil {
		return messages[0], nil
	}
	if refusal, ok := errors.AsType[*sink.Refusal](err); ok && refusal.Message != nil {
		return *refusal.Message, err
	}
	return sink.Message{}, err
}
