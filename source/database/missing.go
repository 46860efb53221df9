package database

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/tenant"
)

type databaseError struct{ error }

func (e databaseError) Unwrap() error { return e.error }

// MissingDatabase marks a server's error that says the URL's database does not exist. `outboxd dev` waits for it,
// and must tell that from the faults that the user has to fix.
func MissingDatabase(cause error) error { return databaseError{cause} }

// IsMissingDatabase reports whether err wraps a result of MissingDatabase.
func IsMissingDatabase(err error) bool { return errors.As(err, new(databaseError)) }

// CatalogColumn is a column of a table that is not in OUTBOXD_TABLES.
type CatalogColumn struct{ Schema, Table, Name string }

// OutboxColumnPattern is a regular expression for the lower-case names of the columns that SuggestTable looks at.
const OutboxColumnPattern = "^(payload|aggregate_?(id|type))$"

// maxSuggestions limits the list in a database that has an outbox for each tenant.
const maxSuggestions = 3

// SuggestTable adds the tables that look like an outbox to err, a fault about a configured table that cannot be found.
// ORMs choose names of their own, such as Django's shop_outbox. columns are those that match OutboxColumnPattern,
// sorted by table. A table in defaultSchema is named without it. configured is the number of entries in OUTBOXD_TABLES.
func SuggestTable(err error, columns []CatalogColumn, defaultSchema string, configured int) error {
	tables := outboxes(columns)
	if len(tables) == 0 {
		return err
	}
	var names []string
	for _, t := range tables[:min(len(tables), maxSuggestions)] {
		ambiguous := slices.ContainsFunc(tables, func(other source.TableName) bool { return other != t && other.Name == t.Name })
		if t.Schema == defaultSchema && !ambiguous {
			t.Schema = ""
		}
		names = append(names, tenant.Quote(t))
	}
	if more := len(tables) - len(names); more > 0 {
		names = append(names, fmt.Sprintf("and %d more", more))
	}

	suggestion := fault.Do("The columns of an outbox were found in %s. To publish such a table, name it in OUTBOXD_TABLES%s.",
		strings.Join(names, ", "), tenant.KeepQuotes(names...))
	if len(names) == 1 && configured == 1 {
		suggestion = fault.Do("Table %s has the columns of an outbox. If that is the one, set %s.", names[0], cmdline.Setting("OUTBOXD_TABLES", names[0]))
	}
	return suggest(err, suggestion)
}

// SuggestCapitals adds to err, a fault about a configured table that cannot be found, that one exists whose name differs
// only in case. setting is the value of OUTBOXD_TABLES that names it.
func SuggestCapitals(err error, found source.TableName, setting string) error {
	return suggest(err, fault.Run(fmt.Sprintf("Table %s exists, and the case of its letters matters. To publish it, set:", tenant.Quote(found)),
		cmdline.Setting("OUTBOXD_TABLES", setting)))
}

func suggest(err error, suggestion fault.Advice) error {
	f := *fault.As(err)
	f.Advice = fault.Join(suggestion, f.Advice)
	return suggestionError{&f, suggestion}
}

type suggestionError struct {
	error
	suggestion fault.Advice
}

func (e suggestionError) Unwrap() error { return e.error }

// TableSuggestion returns what SuggestTable or SuggestCapitals has added to err.
func TableSuggestion(err error) (_ fault.Advice, ok bool) {
	e, ok := errors.AsType[suggestionError](err)
	return e.suggestion, ok
}

// outboxes returns the tables that have a payload, and either an aggregate or "outbox" in their name. A payload alone
// is common in job queues and session tables.
func outboxes(columns []CatalogColumn) (tables []source.TableName) {
	count := map[source.TableName]int{}
	for _, c := range columns {
		count[source.TableName{Schema: c.Schema, Name: c.Table}]++
	}
	for _, c := range columns {
		t := source.TableName{Schema: c.Schema, Name: c.Table}
		if strings.EqualFold(c.Name, "payload") && (count[t] > 1 || strings.Contains(strings.ToLower(t.Name), "outbox")) {
			tables = append(tables, t)
		}
	}
	return slices.Compact(tables)
}
