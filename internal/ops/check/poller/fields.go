package poller

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/internal/contract/creation"
	"github.com/outboxd/outboxd/source"
)

// field is a part of a row that a poller may have copied to its record: a column, or a member of the payload.
type field struct {
	name   string
	column int // -1 for a member
}

// String returns the field as a setting names it.
func (f field) String() string {
	if f.column < 0 {
		return "$." + f.name
	}
	return f.name
}

// text returns the field's value in the row of a pair, or "".
func (f field) text(e *event) string {
	if f.column >= 0 {
		return string(e.row.Values[f.column].Data)
	}
	return scalar(e.members[f.name])
}

// scalar returns a string or a number as text, and otherwise "".
func scalar(value any) string {
	switch v := value.(type) {
	case string:
		return v
	case json.Number:
		return string(v)
	}
	return ""
}

// fieldsOf returns the columns except for the marks, and then the members that any of the pairs' payloads has.
func fieldsOf(t *source.Table, pairs []*event, marks []mark) (fields []field) {
	for i, c := range t.Columns {
		isMark := slices.ContainsFunc(marks, func(m mark) bool { return m.index == i })
		if !isMark && !strings.Contains(c.Name, "'") { // a setting can have any other name in single quotes
			fields = append(fields, field{name: c.Name, column: i})
		}
	}
	names := map[string]any{}
	for _, e := range pairs {
		maps.Copy(names, e.members)
	}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		if plainName.MatchString(name) {
			fields = append(fields, field{name: name, column: -1})
		}
	}
	return fields
}

// fitting returns the fields that equal a part of the poller's record in every pair.
func (c *comparison) fitting(theirs func(*event) string) []field {
	return slices.DeleteFunc(slices.Clone(c.fields), func(f field) bool {
		return slices.ContainsFunc(c.pairs, func(e *event) bool { return f.text(e) != theirs(e) })
	})
}

func (c *comparison) varies(theirs func(*event) string) bool {
	return slices.ContainsFunc(c.pairs, func(e *event) bool { return theirs(e) != theirs(c.pairs[0]) })
}

// origins returns the fields from which a part of the poller's records can have been copied, the likeliest first. theirs
// returns that part of a pair's record.
//
// A constant equals every constant column by chance, as a version of 1 does the number of attempts. So unless the
// values vary, the field's name must resemble that of the part.
func (c *comparison) origins(part string, theirs func(*event) string) []field {
	varies := c.varies(theirs)
	var similar, others []field
	for _, f := range c.fitting(theirs) {
		a, b := creation.Fold(f.name), creation.Fold(strings.ReplaceAll(strings.TrimPrefix(strings.ToLower(part), "x-"), "-", ""))
		switch {
		case a == b:
			similar = slices.Insert(similar, 0, f)
		case strings.HasSuffix(a, b) || strings.HasSuffix(b, a):
			similar = append(similar, f)
		case varies:
			others = append(others, f)
		}
	}
	// A column comes before a member with the same name.
	slices.SortStableFunc(similar, func(a, b field) int { return min(b.column, 0) - min(a.column, 0) })
	return append(similar, others...)
}
