package transform

import (
	"cmp"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/source"
)

// Picks is a table's choice of columns: it says which has had each role in its events. A role that it lacks is open.
// The JSON form is stored, and it is not modified once it is in a Memory.
type Picks map[Role]Pick

// A Role is a part of an event whose column has default names. The values are stored.
type Role string

// The roles in Picks.
const (
	RoleID            Role = "id"
	RoleAggregateID   Role = "aggregate_id"
	RoleAggregateType Role = "aggregate_type"
	RoleEventType     Role = "event_type"
	RolePayload       Role = "payload"
	RoleTrace         Role = "trace"
	RoleRowID         Role = "row_id"
)

// A Pick is the column that had a role in the last event. The zero value says that none had.
type Pick struct {
	Column string `json:"column,omitempty"`
	// Index and Type recognize the column under a new name, and Aliases are the other names that it has had.
	Index   int      `json:"index,omitempty"`
	Type    string   `json:"type,omitempty"`
	Aliases []string `json:"aliases,omitempty"`
	// Rivals are the other columns that had a default name for the role. None of them is this one under a new name.
	Rivals []string `json:"rivals,omitempty"`
	// Former is the column that had the role until a setting gave it to this one. Next is the one to which a setting has
	// given it since, but which no event has used yet.
	Former string `json:"former,omitempty"`
	Next   string `json:"next,omitempty"`

	// Field is what Mapping first called the role, and Steps is its end, such as |uuid. A rename changes neither.
	Field string `json:"field,omitempty"`
	Steps string `json:"steps,omitempty"`

	// Assumed means that no record is known to depend on the column, so the role is open if a table lacks it.
	Assumed bool `json:"assumed,omitempty"`
	// Needed means that records do depend on some column in the role, although not for certain on this one.
	Needed bool `json:"needed,omitempty"`

	// Set means that only a setting selects this. Default, which may be nil, applies again once that is removed.
	Set     bool  `json:"set,omitempty"`
	Default *Pick `json:"default,omitempty"`
}

// PicksOfID returns what is known of a table whose rows were identified by a column.
func PicksOfID(column string) Picks {
	if !slices.ContainsFunc(new(rules).idRole().conventional, func(name string) bool { return similarNames(name, column) }) {
		return Picks{} // a setting has named it
	}
	pick := Pick{Column: column, Assumed: true}
	return Picks{RoleID: pick, RoleRowID: pick}
}

func (k *Pick) isNone() bool { return k.Column == "" && !k.Needed }

func (k *Pick) hasName(name string) bool { return k.Column == name || slices.Contains(k.Aliases, name) }

// withoutSetting returns the pick that applies to a role that is not configured, or nil.
func (c Picks) withoutSetting(role Role) *Pick {
	switch pick, ok := c[role]; {
	case !ok:
		return nil
	case pick.Set:
		return pick.Default
	default:
		return &pick
	}
}

// locate returns the index of the picked column in a version of its table, or noColumn. It has been renamed if it is
// gone, and one of candidates has appeared in its place with its type.
func (k *Pick) locate(t *source.Table, candidates ...int) int {
	if i := t.Column(k.Column); i >= 0 {
		return i
	}
	for i, c := range t.Columns {
		isRenamed := i == k.Index && typeOf(c) == k.Type && slices.Contains(candidates, i)
		if (isRenamed || k.hasName(c.Name)) && !slices.Contains(k.Rivals, c.Name) {
			return i
		}
	}
	return noColumn
}

// typeOf returns the kind of a column's type. The catalog and the log have different names for the type itself.
func typeOf(c source.Column) string {
	return [...]string{
		source.Text: "text", source.JSON: "json", source.Bytes: "bytes", source.Number: "number", source.Boolean: "boolean", source.Time: "time",
	}[c.Kind]
}

// candidates returns the columns that have a default name for a role, in any spelling.
func (p *plan) candidates(role columnRole) []int {
	return columnsNamed(p.stored, role.conventional, similarNames)
}

// recall returns the remembered column of a role that is not configured. It returns false if the role is open.
func (p *plan) recall(role columnRole) (column int, ok bool) {
	pick := p.choice.withoutSetting(role.name)
	if pick == nil {
		return noColumn, false
	}
	if pick.isNone() {
		return noColumn, true
	}
	column = pick.locate(p.stored, p.candidates(role)...)
	return column, column >= 0
}

// findAlias returns the column that was or will be called name, or noColumn. The log may have rows from both sides of a
// rename, and a setting can name only one.
func (p *plan) findAlias(name string, role columnRole) int {
	if pick := p.choice[role.name]; pick.hasName(name) {
		return pick.locate(p.stored)
	}
	return noColumn
}

// isReplacedBy reports whether a setting has moved the role from a column to another, which is then no mere spelling of it.
func (k *Pick) isReplacedBy(column, other string) bool {
	return (k.Column == column && k.Next == other) || (k.Former == column && k.hasName(other))
}

// usesAnyCase reports whether the choice was made with anyCaseNames, which its open roles then need too.
func (r *rules) usesAnyCase(choice Picks) bool {
	for _, role := range []columnRole{r.idRole(), r.aggregateIDRole(), r.aggregateTypeRole(), r.eventTypeRole()} {
		pick := choice.withoutSetting(role.name)
		if role.configured != "" || pick == nil || pick.Column == "" {
			continue
		}
		if !slices.ContainsFunc(role.conventional, func(name string) bool { return strings.EqualFold(name, pick.Column) }) {
			return true
		}
	}
	return false
}

// A boundRole is a role with the column that it has in a plan, which may be derived, or noColumn.
type boundRole struct {
	columnRole
	column int
}

func (p *plan) roles() []boundRole {
	r := p.rules
	roles := []boundRole{
		{r.idRole(), p.id}, {r.aggregateTypeRole(), p.aggregateType}, {r.aggregateIDRole(), p.aggregateID},
		{r.eventTypeRole(), p.eventType}, {r.payloadRole(), p.payload}, {r.rowIDRole(), p.rowID},
	}
	if p.trace >= 0 {
		roles = append(roles, boundRole{r.traceRole(), p.trace})
	}
	return roles
}

// nextChoice returns the choice after an event of the plan's table.
func (p *plan) nextChoice() Picks {
	next := Picks{}
	for _, role := range p.roles() {
		pick := p.pickOf(role)
		if earlier := p.choice.withoutSetting(role.name); pick.Set && earlier != nil {
			if earlier.isNone() && pick.isNone() { // the setting only pins it
				pick.Set = false
			} else if earlier.isNone() || earlier.locate(p.stored) >= 0 {
				pick.Default = earlier
			}
		}
		next[role.name] = pick
	}
	return next
}

// pickOf describes a role's column, with what is known of its earlier names.
func (p *plan) pickOf(role boundRole) Pick {
	if role.column < 0 || (role.name == RoleRowID && p.derivedAt(role.column) != nil) {
		return Pick{Set: role.configured != ""}
	}
	index := p.storedColumn(role.column)
	column, candidates := p.stored.Columns[index], p.candidates(role.columnRole)
	pick := Pick{
		Column: column.Name, Index: index, Type: typeOf(column), Field: p.columnName(role.column),
		Set: !slices.Contains(candidates, index),
		// The ledger notices another row id.
		Assumed: role.name == RoleRowID || !slices.Contains(p.used, index),
	}
	if d := p.derivedAt(role.column); d != nil {
		pick.Steps = strings.TrimPrefix(pick.Field, d.column)
	}
	for _, other := range candidates {
		if other != index && !pick.Set {
			pick.Rivals = append(pick.Rivals, p.columnName(other))
		}
	}

	for _, earlier := range []*Pick{new(p.choice[role.name]), p.choice.withoutSetting(role.name)} {
		if earlier == nil {
			continue
		}
		if earlier.locate(p.stored, index) == index {
			pick.continues(earlier)
			break
		}
		if earlier.Steps == pick.Steps {
			pick.Former = cmp.Or(pick.Former, earlier.Column)
		}
	}
	return pick
}

// continues gives k the history of an earlier pick of the same column.
func (k *Pick) continues(earlier *Pick) {
	for _, name := range append(slices.Clip(earlier.Aliases), earlier.Column) {
		if !k.hasName(name) {
			k.Aliases = append(k.Aliases, name)
		}
	}
	slices.Sort(k.Aliases)
	k.Former = cmp.Or(k.Former, earlier.Former) // even if it is dropped, because earlier rows may be read again
	if k.Steps == earlier.Steps {
		k.Field = cmp.Or(earlier.Field, k.Field)
	}
}

// A fallback is a column that supplies the value of another where that is NULL or empty.
type fallback struct{ column, former int }

// successions returns the picks of the key, the topic and the type, as far as they are published and have a former column.
func (p *plan) successions() (picks []Pick) {
	if len(p.choice) == 0 {
		return nil
	}
	for _, role := range p.roles() {
		if role.name != RoleAggregateID && role.name != RoleAggregateType && role.name != RoleEventType {
			continue
		}
		if pick := p.pickOf(role); pick.Former != "" && !pick.Assumed {
			picks = append(picks, pick)
		}
	}
	return picks
}

// bindFallbacks lets a rival that had a role serve the rows that leave the new column empty. Without that, no setting would
// suit a log in which old and new instances of the application alternate.
func (p *plan) bindFallbacks() {
	kindOf := func(column int) source.Kind {
		if kind := p.stored.Columns[column].Kind; kind != source.Number { // a number's value is its text
			return kind
		}
		return source.Text
	}
	for _, pick := range p.successions() {
		if former := p.stored.Column(pick.Former); slices.Contains(pick.Rivals, pick.Former) && kindOf(former) == kindOf(pick.Index) {
			p.fallbacks = append(p.fallbacks, fallback{pick.Index, former})
		}
	}
	for _, f := range p.fallbacks {
		p.used = append(p.used, f.former)
	}
	slices.Sort(p.used)
}

// withFallbacks returns row, or a copy in which the former columns have filled the empty ones.
func (p *plan) withFallbacks(row *source.Row) *source.Row {
	filled := row
	for _, f := range p.fallbacks {
		if !isReplaced(row, f.column, f.former) {
			continue
		}
		if filled == row {
			filled = new(*row)
			filled.Values = slices.Clone(row.Values)
		}
		filled.Values[f.column] = row.Values[f.former]
	}
	return filled
}

// isReplaced reports whether a column is NULL or empty, while another has a value.
func isReplaced(row *source.Row, column, other int) bool {
	return len(bytesOf(&row.Values[column])) == 0 && len(bytesOf(&row.Values[other])) > 0
}
