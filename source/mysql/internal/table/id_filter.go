package table

import (
	"unicode/utf8"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/source"
)

// IDFilter selects rows by their exact ids, in two steps. Condition is SQL that lets the server use an index. It may
// select too many rows, because collations ignore case and trailing spaces, so Matches then checks each row of the
// result. The zero value selects every row.
type IDFilter struct {
	Condition string
	column    int             // the index of the id in a row
	values    map[string]bool // nil: every row matches
}

// NewIDFilter returns the filter for ids that an operator has typed. It leaves out an id that the column cannot hold,
// because that id may be meant for another table. strict means that there is no other table. An id that is not a number
// is then an error if the column is numeric.
func NewIDFilter(t Outbox, ids []string, strict bool) (f IDFilter, err error) {
	f.column = t.Column(t.ID.Name)
	if len(ids) == 0 || f.column < 0 { // without ids, or without an id column, every row is selected
		return f, nil
	}
	f.values = map[string]bool{}
	var values [][]byte
	add := func(value string) {
		f.values[value] = true
		values = append(values, []byte(value))
	}
	for _, id := range ids {
		switch t.ID.Kind() {
		case source.Number:
			if isNumberLiteral([]byte(id)) {
				add(id)
			} else if strict {
				const fix = "Write the ids as that column has them. To replay by any other value, use --where."
				return f, fault.Config(fault.CodeConfig, fix, nil,
					"%q is not a number, as the ids of %s are (column %q)", id, t.Table, t.ID.Name)
			}
		case source.Bytes: // the id may be the bytes themselves, or a notation for them
			add(id)
			if raw, ok := cmdline.BinaryID(id); ok {
				add(string(raw))
			}
		default:
			if utf8.ValidString(id) {
				add(id)
			}
		}
	}
	f.Condition = t.IDIn(values)
	return f, nil
}

// Matches reports whether a row, which starts with all columns of the table, has one of the ids.
func (f IDFilter) Matches(row [][]byte) bool {
	return f.values == nil || f.values[string(row[f.column])]
}
