package transform

import (
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/source"
)

// find returns the index of the role's column, or noColumn. It records a problem if a
// configured or required column is missing, or if two columns match.
func (p *plan) find(of role, bad *problems) int {
	if of.configured != "" {
		return p.findField(of, bad)
	}
	found := columnsNamed(p.stored, of.conventional, strings.EqualFold)
	if len(found) == 0 && p.anyCase {
		found = columnsNamed(p.stored, of.conventional, similar)
	}
	if len(found) == 0 && of.required {
		bad.add(fmt.Sprintf("table %s has no column for the %s (%s); its columns are %s", p.name, of.label, strings.Join(of.conventional, ", "), columnList(p.stored)),
			fmt.Sprintf("Set %s to one of them.", of.variable))
	}
	return p.only(found, of, bad)
}

// findOptional is find for a role that None turns off.
func (p *plan) findOptional(of role, bad *problems) int {
	if of.configured == None && p.stored.Column(None) < 0 {
		return noColumn
	}
	return p.find(of, bad)
}

func (p *plan) findField(of role, bad *problems) int {
	if i := p.stored.Column(of.configured); i >= 0 { // even if its name looks like a field
		return i
	}
	f, err := parseField(of.configured)
	if err != nil {
		bad.add(fmt.Sprintf("%s %q: %v", of.variable, of.configured, err), fmt.Sprintf("Set %s to %s.", of.variable, fieldSyntax))
		return noColumn
	}
	from := p.payload
	switch {
	case f.column == "" && p.payload >= 0:
	case f.column == payloadAlias && f.selectsMember() && p.payload >= 0:
		from = p.storedColumn(p.payload)
	case p.payloadMissing && (f.column == "" || f.column == payloadAlias): // already reported
	case f.column == "":
		from = p.findNamed(payloadAlias, of, bad)
	default:
		from = p.findNamed(f.column, of, bad)
	}
	if from < 0 || len(f.steps) == 0 {
		return from
	}
	return p.addDerived(of.configured, derivedColumn{field: f, from: from, scalar: !of.composite}, of, bad)
}

func (p *plan) findNamed(name string, of role, bad *problems) int {
	if i := p.stored.Column(name); i >= 0 {
		return i
	}
	found := columnsNamed(p.stored, []string{name}, similar)
	if len(found) == 0 {
		bad.add(fmt.Sprintf("table %s has no column %q for the %s; its columns are %s", p.name, name, of.label, columnList(p.stored)),
			fmt.Sprintf("Set %s to one of them.", of.variable))
	}
	return p.only(found, of, bad)
}

// only returns the single column in found, or noColumn. Several are a problem.
func (p *plan) only(found []int, of role, bad *problems) int {
	if len(found) == 1 {
		return found[0]
	}
	if len(found) > 1 {
		bad.add(fmt.Sprintf("table %s has two columns for the %s: %s and %s", p.name, of.label, p.columnName(found[0]), p.columnName(found[1])),
			fmt.Sprintf("Set %s to the one to use.", of.variable))
	}
	return noColumn
}

// findRowID returns the column that identifies a row: a stored one if possible, or else the event ID.
func (p *plan) findRowID(bad *problems) int {
	of := p.rules.optionalRole("row id", "COLUMN_ROW_ID", p.rules.cfg.Columns.RowID)
	switch {
	case of.configured != "":
		return p.findNamed(of.configured, of, bad)
	case !p.isMember(p.id):
		return p.storedColumn(p.id)
	case p.stored.Schema == "": // a logical message, which always has an id member, possibly NULL
		return p.id
	}
	for _, name := range p.rules.id().conventional {
		if found := columnsNamed(p.stored, []string{name}, similar); len(found) == 1 {
			return found[0]
		}
	}
	return p.id
}

// warnOfUnusedEventType names the setting for an event type column that only anyCase would find.
func (p *plan) warnOfUnusedEventType() {
	of := p.rules.eventType()
	unneeded := p.rules.headers != nil && !p.format.hasRoles()
	if p.eventType >= 0 || of.configured != "" || unneeded {
		return
	}
	if found := columnsNamed(p.stored, of.conventional, similar); len(found) == 1 {
		p.warn("column %q of table %s is not used as the event type, because that would change the records; set %s=%[1]s to publish it, or to none",
			p.columnName(found[0]), p.name, of.variable)
	}
}

// warnOfBinaryUUIDs names the settings that publish BINARY(16) ids as text. The Connect formats have their own encoding.
func (p *plan) warnOfBinaryUUIDs() {
	hint := func(column int, of role, format Format, effect string) {
		if column >= 0 && of.configured == "" && format.isRaw() && p.table.Columns[column].Type == "binary(16)" {
			p.warn("the %s of table %s is published as 16 raw bytes; if it is a UUID, set %s='%s|uuid' for its text form%s, or %[3]s=%[4]s to keep the bytes",
				of.label, p.name, of.variable, p.columnName(column), effect)
		}
	}
	hint(p.id, p.rules.id(), p.rules.cfg.HeaderFormat, "")
	hint(p.aggregateID, p.rules.aggregateID(), p.rules.cfg.KeyFormat, " (which changes the keys and their partitions)")
}

func columnsNamed(table *source.Table, names []string, equal func(a, b string) bool) (found []int) {
	for i, c := range table.Columns {
		if slices.ContainsFunc(names, func(name string) bool { return equal(name, c.Name) }) {
			found = append(found, i)
		}
	}
	return found
}

// similar reports whether two names differ at most in case and underscores, like event_type and eventType.
func similar(a, b string) bool {
	return strings.EqualFold(strings.ReplaceAll(a, "_", ""), strings.ReplaceAll(b, "_", ""))
}

func columnList(table *source.Table) string {
	names := make([]string, len(table.Columns))
	for i := range table.Columns {
		names[i] = table.Columns[i].Name
	}
	return strings.Join(names, ", ")
}
