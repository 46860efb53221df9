package poller

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"uuid"

	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/creation"
)

// maxDepth is the most names in the path of a member.
const maxDepth = 5

// field is a part of a row that a poller may have copied to its record.
type field struct {
	setting string // as a setting names it
	name    string // of the column, or of the innermost member
	form    fieldForm
	isTime  bool
	texts   map[*event]string // its value in the rows that have one
}

// fieldForm says how a field is read from a row. Of two fields that fit, the one with the lower form is likelier.
type fieldForm int

const (
	wholeColumn   fieldForm = iota
	binaryUUID              // a column of 16 bytes, as text
	payloadMember           // of the payload's JSON
	columnMember            // of another column's JSON
)

func (f field) isMember() bool { return f.form >= payloadMember }

// placedAs returns the entry that puts the field in a place, under a name.
func (f field) placedAs(place, name string) config.Placement {
	p := config.Placement{Column: f.setting, Place: place, Alias: name}
	if f.form == payloadMember {
		p.Column = "payload:" + f.setting
	}
	if !f.isMember() && name == f.name {
		p.Alias = ""
	}
	return p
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

// fieldsOf returns the fields that any of the pairs has, except for the marks, in the order of their forms. payload
// names the payload's field.
func fieldsOf(t *source.Table, payload string, pairs []*event, marks []mark) []field {
	payloads := map[*event]string{}
	for _, e := range pairs {
		payloads[e] = e.payload
	}
	fields := membersOf("$", payloadMember, payloads)
	for i, c := range t.Columns {
		isMark := slices.ContainsFunc(marks, func(m mark) bool { return m.index == i })
		if isMark || strings.Contains(c.Name, "'") { // a setting can have any other name in single quotes
			continue
		}
		texts := map[*event]string{}
		for _, e := range pairs {
			if v := e.row.Values[i]; v.State == source.Present {
				texts[e] = string(v.Data)
			}
		}
		fields = append(fields, field{setting: c.Name, name: c.Name, isTime: c.Kind == source.Time, texts: texts})
		if uuids, ok := asUUIDs(texts); ok && c.Kind == source.Bytes {
			fields = append(fields, field{setting: c.Name + "|uuid", name: c.Name, form: binaryUUID, texts: uuids})
		}
		if c.Name != payload {
			fields = append(fields, membersOf(c.Name+":$", columnMember, texts)...)
		}
	}
	slices.SortStableFunc(fields, byForm)
	return fields
}

func byForm(a, b field) int { return cmp.Compare(a.form, b.form) }

// asUUIDs returns values as the decoder uuid writes them. ok is false if one has another length.
func asUUIDs(values map[*event]string) (texts map[*event]string, ok bool) {
	texts = map[*event]string{}
	for e, value := range values {
		if len(value) != len(uuid.UUID{}) {
			return nil, false
		}
		texts[e] = uuid.UUID([]byte(value)).String()
	}
	return texts, len(texts) > 0
}

// membersOf returns the strings and numbers in those of the documents that are JSON objects, the outermost first.
func membersOf(root string, form fieldForm, documents map[*event]string) []field {
	var byDepth [maxDepth]map[string]field
	for depth := range byDepth {
		byDepth[depth] = map[string]field{}
	}
	var add func(e *event, parent string, object map[string]any, depth int)
	add = func(e *event, parent string, object map[string]any, depth int) {
		for name, value := range object {
			if !plainAlias.MatchString(name) {
				continue
			}
			path := parent + "." + name
			if !plainName.MatchString(name) {
				path = parent + `["` + name + `"]`
			}
			if inner, ok := value.(map[string]any); ok && depth+1 < maxDepth {
				add(e, path, inner, depth+1)
			} else if text := scalar(value); text != "" {
				if _, known := byDepth[depth][path]; !known {
					byDepth[depth][path] = field{setting: path, name: name, form: form, texts: map[*event]string{}}
				}
				byDepth[depth][path].texts[e] = text
			}
		}
	}
	for e, document := range documents {
		add(e, root, members([]byte(document)), 0)
	}

	var fields []field
	for _, byPath := range byDepth {
		for _, path := range slices.Sorted(maps.Keys(byPath)) {
			fields = append(fields, byPath[path])
		}
	}
	return fields
}

// fits reports whether a field equals a part of the poller's record in every pair. theirs returns that part.
func (c *comparison) fits(f field, theirs func(*event) string) bool {
	return !slices.ContainsFunc(c.pairs, func(e *event) bool { return f.texts[e] != theirs(e) })
}

func (c *comparison) fieldsWhere(keep func(field) bool) []field {
	return slices.DeleteFunc(slices.Clone(c.fields), func(f field) bool { return !keep(f) })
}

func (c *comparison) fitting(theirs func(*event) string) []field {
	return c.fieldsWhere(func(f field) bool { return c.fits(f, theirs) })
}

func (c *comparison) varies(theirs func(*event) string) bool {
	return slices.ContainsFunc(c.pairs, func(e *event) bool { return theirs(e) != theirs(c.pairs[0]) })
}

// origins returns those of the candidates from which a part of the poller's records can have been copied, the likeliest
// first.
//
// A constant equals every constant column by chance, as a version of 1 does the number of attempts. So unless the
// values vary, the field's name must resemble that of the part.
func (c *comparison) origins(part string, theirs func(*event) string, candidates []field) []field {
	varies := c.varies(theirs)
	var same, similar, others []field
	for _, f := range candidates {
		a, b := foldName(f.name), foldName(part)
		switch {
		case a == b:
			same = append(same, f)
		case strings.HasSuffix(a, b) || strings.HasSuffix(b, a):
			similar = append(similar, f)
		case varies:
			others = append(others, f)
		}
	}
	named := slices.Concat(same, similar)
	slices.SortStableFunc(named, byForm)
	return append(named, others...)
}

// foldName is creation.Fold, and also suits the name of a header.
func foldName(name string) string {
	return creation.Fold(strings.ReplaceAll(strings.TrimPrefix(strings.ToLower(name), "x-"), "-", ""))
}
