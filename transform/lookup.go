package transform

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/source"
)

// This file finds the column that serves a role, such as the event ID or the payload, in a plan's table.
//
// A role that is not configured is found by its conventional names. Otherwise its setting is a field: a column, and
// optionally steps that select from its value or decode it, as in body:$.data|base64. The result of the steps is a
// derived column, as opposed to the stored columns that the table really has (plan.stored).

// find returns the index of the role's column, or noColumn. It records a problem if a
// configured or required column is missing, or if two columns match.
func (p *plan) find(role columnRole, errs *problems) int {
	if role.configured != "" {
		return p.findField(role, errs)
	}
	found := columnsNamed(p.stored, role.conventional, strings.EqualFold)
	if len(found) == 0 && p.anyCase { // try eventType for event_type
		found = columnsNamed(p.stored, role.conventional, similarNames)
	}
	if len(found) == 0 && role.required {
		missing := fmt.Sprintf("table %s has no column for the %s (%s); its columns are %s",
			p.name, role.label, strings.Join(role.conventional, ", "), columnList(p.stored))
		errs.add(missing, fmt.Sprintf("Set %s to one of them.", role.variable))
	}
	return p.singleColumn(found, role, errs)
}

// findOptional is find for a role that the setting "none" turns off, unless the table has a column of that name.
func (p *plan) findOptional(role columnRole, errs *problems) int {
	if role.configured == None && p.stored.Column(None) < 0 {
		return noColumn
	}
	return p.find(role, errs)
}

// findField is find for a role that is configured. If its field has steps, the result is a derived column.
func (p *plan) findField(role columnRole, errs *problems) int {
	if i := p.stored.Column(role.configured); i >= 0 { // a column's exact name wins, even if it contains : or |
		return i
	}
	f, err := parseField(role.configured)
	if err != nil {
		errs.add(fmt.Sprintf("%s %q: %v", role.variable, role.configured, err),
			fmt.Sprintf("Set %s to %s.", role.variable, fieldSyntax))
		return noColumn
	}

	from := p.findInput(f, role, errs)
	if from < 0 || len(f.steps) == 0 {
		return from
	}
	return p.addDerived(role.configured, derivedColumn{field: f, from: from, scalar: !role.composite}, role, errs)
}

// findInput returns the column that the first step of f reads, or noColumn.
//
// A field can refer to the payload in two ways. Say that the payload is configured as body|base64. The field $.id names
// no column, and reads the decoded payload. The field payload:$.id uses payloadAlias, and reads the stored column body.
func (p *plan) findInput(f field, role columnRole, errs *problems) int {
	if p.payload >= 0 {
		if f.column == "" {
			return p.payload
		}
		if f.column == payloadAlias && f.selectsMember() {
			return p.storedColumn(p.payload)
		}
	}

	// f can still lack a column here if the payload is not known, as when f is the payload's own setting. It then reads
	// the column named payload.
	name := cmp.Or(f.column, payloadAlias)
	if name == payloadAlias && p.payloadMissing { // already reported
		return noColumn
	}
	return p.findNamed(name, role, errs)
}

// findNamed returns the stored column with exactly that name or, failing that, with a similar one.
func (p *plan) findNamed(name string, role columnRole, errs *problems) int {
	if i := p.stored.Column(name); i >= 0 {
		return i
	}
	found := columnsNamed(p.stored, []string{name}, similarNames)
	if len(found) == 0 {
		missing := fmt.Sprintf("table %s has no column %q for the %s; its columns are %s",
			p.name, name, role.label, columnList(p.stored))
		errs.add(missing, fmt.Sprintf("Set %s to one of them.", role.variable))
	}
	return p.singleColumn(found, role, errs)
}

// singleColumn returns the single column in found, or noColumn. Several are a problem.
func (p *plan) singleColumn(found []int, role columnRole, errs *problems) int {
	if len(found) == 1 {
		return found[0]
	}
	if len(found) > 1 {
		ambiguous := fmt.Sprintf("table %s has two columns for the %s: %s and %s",
			p.name, role.label, p.columnName(found[0]), p.columnName(found[1]))
		errs.add(ambiguous, fmt.Sprintf("Set %s to the one to use.", role.variable))
	}
	return noColumn
}

// findRowID returns the column that identifies a row. Unless it is configured, that is the stored column of the event
// ID. If the event ID is a member of a JSON column, it is a column with a conventional name such as id or, failing
// that, the member itself.
func (p *plan) findRowID(errs *problems) int {
	role := p.rules.optionalRole("row id", "COLUMN_ROW_ID", p.rules.cfg.Columns.RowID)
	switch {
	case role.configured != "":
		return p.findNamed(role.configured, role, errs)
	case !p.isMember(p.id):
		return p.storedColumn(p.id)
	case p.stored.Schema == "":
		// This is not a table but a Postgres logical message. It always has an id column, which may be NULL.
		return p.id
	}
	for _, name := range p.rules.idRole().conventional {
		if found := columnsNamed(p.stored, []string{name}, similarNames); len(found) == 1 {
			return found[0]
		}
	}
	return p.id
}

// warnOfUnusedEventType warns of a column such as eventType, which looks like the event type but is not used as that.
// Names in camelCase are matched only if the table is otherwise unusable; see rules.compile.
func (p *plan) warnOfUnusedEventType() {
	role := p.rules.eventTypeRole()
	if p.eventType >= 0 || role.configured != "" {
		return
	}
	wouldBePublished := p.rules.headers == nil || p.format.usesRoles() // in the default headers, or by the format
	if !wouldBePublished {
		return
	}
	if found := columnsNamed(p.stored, role.conventional, similarNames); len(found) == 1 {
		p.warn("column %q of table %s is not used as the event type, because that would change the records; set %s=%[1]s to publish it, or to none", p.columnName(found[0]), p.name, role.variable)
	}
}

// warnOfBinaryUUIDs names the settings that publish BINARY(16) ids as text. The Connect formats need no warning,
// because they have their own encoding.
func (p *plan) warnOfBinaryUUIDs() {
	hint := func(column int, role columnRole, format Format, effect string) {
		isBinary16 := column >= 0 && p.table.Columns[column].Type == "binary(16)"
		rawByDefault := role.configured == "" && format.isRaw()
		if isBinary16 && rawByDefault {
			p.warn("the %s of table %s is published as 16 raw bytes; if it is a UUID, set %s='%s|uuid' for its text form%s, or %[3]s=%[4]s to keep the bytes",
				role.label, p.name, role.variable, p.columnName(column), effect)
		}
	}
	cfg := &p.rules.cfg
	hint(p.id, p.rules.idRole(), cfg.HeaderFormat, "")
	hint(p.aggregateID, p.rules.aggregateIDRole(), cfg.KeyFormat, " (which changes the keys and their partitions)")
}

// columnsNamed returns the indexes of the columns whose name is equal to one of names.
func columnsNamed(table *source.Table, names []string, equal func(a, b string) bool) (found []int) {
	for i, c := range table.Columns {
		if slices.ContainsFunc(names, func(name string) bool { return equal(name, c.Name) }) {
			found = append(found, i)
		}
	}
	return found
}

// similarNames reports whether two names differ at most in case and underscores, like event_type and eventType.
func similarNames(a, b string) bool {
	return strings.EqualFold(strings.ReplaceAll(a, "_", ""), strings.ReplaceAll(b, "_", ""))
}

func columnList(table *source.Table) string {
	names := make([]string, len(table.Columns))
	for i := range table.Columns {
		names[i] = table.Columns[i].Name
	}
	return strings.Join(names, ", ")
}
