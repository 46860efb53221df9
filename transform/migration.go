package transform

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/source"
)

// A MigrationGuard stands before the Router of a running connector. It remembers the columns of the events that pass,
// and stops at the first that a migration would change. Such an event must be neither skipped nor parked: a setting
// repairs all of them, and a parked one without its key would be overtaken.
//
// It is not safe for concurrent use.
type MigrationGuard struct {
	router *Router
	// versions has the table versions that have passed. They stay valid while only the MigrationGuard changes the Memory.
	versions map[*source.Table]*admitted
	memory   uint64 // the Memory's version after the last change
}

type admitted struct {
	plan   *plan // nil if there are no rivals
	rivals []rival
}

// A rival is a column that has a default name for a role, but does not have the role.
type rival struct {
	role           columnRole
	chosen, column int
}

// NewMigrationGuard returns a MigrationGuard with r's settings.
func (r *Router) NewMigrationGuard() *MigrationGuard { return &MigrationGuard{router: r} }

// FirstRefused returns the index of the first row that cannot be published like the earlier ones, and the fault. If
// there is none, it returns len(rows) and nil.
func (g *MigrationGuard) FirstRefused(rows []source.Row) (int, *fault.Error) {
	if g.versions == nil || len(g.versions) >= maxPlans || g.memory != g.router.memory.Version() {
		g.versions = map[*source.Table]*admitted{}
	}
	defer func() { g.memory = g.router.memory.Version() }()

	var table *source.Table
	var version *admitted
	for i := range rows {
		row := &rows[i]
		if row.Table != table {
			table = row.Table
			if version = g.versions[table]; version == nil {
				var err *fault.Error
				if version, err = g.admit(table); err != nil {
					return i, err
				}
				g.versions[table] = version
			}
		}
		for _, r := range version.rivals {
			if version.plan.fits(row) && isReplaced(row, r.chosen, r.column) {
				return i, version.plan.refuseReplaced(r)
			}
		}
	}
	return len(rows), nil
}

// admit remembers the columns of a table's version, unless it is refused.
func (g *MigrationGuard) admit(t *source.Table) (*admitted, *fault.Error) {
	p, err := g.router.examine(t)
	if p == nil {
		return &admitted{}, err
	}
	next := p.nextChoice()
	g.router.memory.update(p.name, func(c Picks) { maps.Copy(c, next) })

	version := &admitted{}
	for _, role := range p.roles() {
		pick := next[role.name]
		if pick.Assumed || !role.watchesRivals() {
			continue
		}
		for _, name := range pick.Rivals {
			r := rival{role.columnRole, pick.Index, t.Column(name)}
			if !slices.Contains(p.fallbacks, fallback{r.chosen, r.column}) {
				version.plan, version.rivals = p, append(version.rivals, r)
			}
		}
	}
	return version, nil
}

// watchesRivals reports whether a value in a rival shows that the application has moved on to that column. A setting says
// that it does not, because a column such as type may be unrelated.
func (role columnRole) watchesRivals() bool { return role.configured == "" || role.hasOneMeaning() }

// hasOneMeaning reports whether the role's default names are only spellings of one name.
func (role columnRole) hasOneMeaning() bool {
	return role.name == RoleAggregateID || role.name == RoleAggregateType
}

// RefuseMigration returns the fault at which a MigrationGuard would stop before any row of t, or nil.
func (r *Router) RefuseMigration(t *source.Table) *fault.Error {
	_, err := r.examine(t)
	return err
}

// examine returns the plan of a version that can pass a MigrationGuard. Without a fault, a nil plan means that Route
// rejects the rows, but with their id, topic and key.
func (r *Router) examine(t *source.Table) (*plan, *fault.Error) {
	if t.Schema == "" { // no migration changes a Postgres logical message
		return nil, nil
	}
	rules := r.rulesOf(t)
	p, unusable := rules.compile(t)
	identity := p
	if unusable != nil {
		if identity = rules.bindIdentity(t); identity == nil {
			return nil, refusal(unusable.Found, fault.Advice{Details: unusable.Details, Fix: unusable.Fix},
				fault.Do("If the table no longer has that column, first add it back, empty, until these events are published."))
		}
	}
	if err := identity.refuseLost(); err != nil {
		return nil, err
	}
	return p, nil
}

func refusal(found string, advice ...fault.Advice) *fault.Error {
	return fault.New(fault.CodeEventRefused, fault.ExitRefused, nil, found,
		fault.Join(advice...), fault.Risk("Nothing is lost: the events from the migration on wait in the log."))
}

// lostRoles returns the roles whose remembered column the table lacks. The plan has a fresh choice for them, so that the
// commands that publish nothing can still read the table.
func (p *plan) lostRoles() (lost []boundRole) {
	for _, role := range p.roles() {
		pick := p.choice.withoutSetting(role.name)
		if _, found := p.recall(role.columnRole); found || pick == nil || role.configured != "" {
			continue
		}
		if role.name == RolePayload && role.column < 0 { // the rows are rejected, in order
			continue
		}
		if !pick.Assumed || (pick.Needed && role.column < 0) {
			lost = append(lost, role)
		}
	}
	return lost
}

func (p *plan) refuseLost() *fault.Error {
	var labels []string
	var advice fault.Advice
	for _, role := range p.lostRoles() {
		labels = append(labels, role.label)
		if name := p.choice.withoutSetting(role.name).Column; name != "" {
			advice = fault.Join(advice, fault.Detail("The %s was in the column %q.", role.label, name))
		}
		if candidates := p.candidates(role.columnRole); len(candidates) > 0 {
			name := p.columnName(candidates[0])
			advice = fault.Join(advice, fault.Do("If the column %q has the %s now, set %s.", name, role.label, cmdline.Setting(role.variable, name)))
		} else {
			advice = fault.Join(advice, fault.Do("To keep the records as they are, set %s to the column that has the %s now.", role.variable, role.label))
		}
		if !role.required {
			advice = fault.Join(advice, fault.Do("To go on without it, once the consumers are ready for %s, set %s.",
				p.effectOfLosing(role.name), cmdline.Setting(role.variable, None)))
		}
	}
	if labels == nil {
		return nil
	}
	return refusal(fmt.Sprintf("a migration has removed the %s from table %s", strings.Join(labels, " and the "), p.name), advice, p.columnsDetail())
}

func (p *plan) effectOfLosing(role Role) string {
	switch {
	case role == RoleAggregateID:
		return "the event id as the key"
	case role == RoleAggregateType && p.rules.hasDefaultTopic():
		return "a topic that is named after the table"
	}
	return "that"
}

func (p *plan) refuseReplaced(r rival) *fault.Error {
	chosen, other := p.columnName(r.chosen), p.columnName(r.column)
	advice := fault.Do("If the application has moved the %s to %q, set %s.", r.role.label, other, cmdline.Setting(r.role.variable, other+p.choice[r.role.name].Steps))
	if p.pickOf(boundRole{r.role, r.chosen}).Former == other { // its values do not suit the new column
		advice = fault.Do("Have the application fill both columns. Until these events are published, set %s.", cmdline.Setting(r.role.variable, other))
	} else if !r.role.hasOneMeaning() {
		advice = fault.Join(advice, fault.Do("If %q is something else, set %s.", other, cmdline.Setting(r.role.variable, chosen)))
	}
	return refusal(fmt.Sprintf("an event of table %s has no %s in the column %q, but has a value in %q", p.name, r.role.label, chosen, other), advice)
}

// FormerColumns returns, for each column of t that a setting has given the key, the topic or the type, the column that had
// that role before. A row that predates the new column keeps the value of that one.
func (r *Router) FormerColumns(t *source.Table) map[string]string {
	formers := map[string]string{}
	if p, err := r.rulesOf(t).compile(t); err == nil {
		for _, pick := range p.successions() {
			formers[pick.Column] = pick.Former
		}
	}
	return formers
}

// NoteDefinition remembers the renamed and the newly configured columns of a table's current definition, which older rows
// do not have.
func (r *Router) NoteDefinition(t *source.Table) {
	p, err := r.rulesOf(t).compile(t)
	if err != nil {
		return
	}
	next := p.nextChoice()
	r.memory.update(p.name, func(c Picks) {
		for role, pick := range c {
			switch now := next[role]; {
			case pick.Column == "" || pick.hasName(now.Column):
			case slices.Contains(now.Aliases, pick.Column):
				pick.Aliases = append(slices.Clip(pick.Aliases), now.Column)
			case now.Former == pick.Column:
				pick.Next = now.Column
			}
			c[role] = pick
		}
	})
}

// Assume fills the open roles of a table from its current definition, until its next event confirms them. published
// means that it has had events, whose columns are unknown. Without any, a role that has no column stays open.
func (r *Router) Assume(t *source.Table, published bool) {
	p, err := r.rulesOf(t).compile(t)
	if err != nil || t.Schema == "" {
		return
	}
	next := p.nextChoice()
	r.memory.update(p.name, func(c Picks) {
		for role, pick := range next {
			earlier, known := c[role]
			isOnlyHint := earlier.Assumed && earlier.Type == "" && !earlier.isNone()
			if pick.Set || (known && !isOnlyHint) || (pick.isNone() && (known || !published)) {
				continue
			}
			pick.Assumed, pick.Needed = true, earlier.Needed
			c[role] = pick
		}
	})
}

// MayBeUsable reports whether some choice makes t usable. If not, it can be refused before the checkpoint is loaded.
func (r *Router) MayBeUsable(t *source.Table) bool {
	rules := r.rulesOf(t)
	if _, err := rules.compileWith(t, nil); err == nil {
		return true
	}
	choices := []Picks{{}}
	for _, role := range []columnRole{rules.idRole(), rules.aggregateIDRole(), rules.aggregateTypeRole(), rules.eventTypeRole(), rules.traceRole()} {
		var picks []Pick
		for _, i := range columnsNamed(t, role.conventional, similarNames) {
			picks = append(picks, Pick{Column: t.Columns[i].Name})
		}
		if len(picks) > 0 && !role.required {
			picks = append(picks, Pick{})
		}
		for _, choice := range slices.Clone(choices) {
			for _, pick := range picks {
				extended := maps.Clone(choice)
				extended[role.name] = pick
				choices = append(choices, extended)
			}
		}
	}
	return slices.ContainsFunc(choices, func(c Picks) bool {
		_, err := rules.compileWith(t, c)
		return err == nil
	})
}

// warnOfForgetting names the settings that pin the choice, if a connector without its checkpoint would choose otherwise.
func (p *plan) warnOfForgetting() {
	if len(p.choice) == 0 || len(p.lostRoles()) > 0 {
		return
	}
	var freshRoles []boundRole
	if fresh, err := p.rules.compileWith(p.stored, nil); err == nil {
		freshRoles = fresh.roles()
	}
	var added, pins, adoptions []string
	for i, role := range p.roles() {
		others := slices.DeleteFunc(p.candidates(role.columnRole), func(column int) bool { return column == role.column })
		differs := len(others) > 0
		if freshRoles != nil {
			differs = freshRoles[i].column != role.column
		}
		if !differs || role.configured != "" || role.name == RoleRowID {
			continue
		}
		pins = append(pins, cmdline.Setting(role.variable, cmp.Or(p.columnName(role.column), None)))
		if len(others) > 0 {
			added = append(added, fmt.Sprintf("%q", p.columnName(others[0])))
			adoptions = append(adoptions, cmdline.Setting(role.variable, p.columnName(others[0])))
		}
	}
	if len(pins) == 0 {
		return
	}
	p.warn("Only the checkpoint says which columns of table %s are published, and a rollback or a lost checkpoint forgets that. To keep the records as they are, set %s.",
		p.name, strings.Join(pins, " and "))
	if len(added) > 0 {
		p.warn("To publish %s from now on, once the consumers are ready, set %s instead.", strings.Join(added, " and "), strings.Join(adoptions, " and "))
	}
}
