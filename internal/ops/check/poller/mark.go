package poller

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/creation"
	"github.com/outboxd/outboxd/source/database"
)

const sentWords = "sent|published|processed|delivered|dispatched|relayed|forwarded|produced|emitted|handled|completed|done|acked|acknowledged"

// These match a name or a value after creation.Fold. A verb needs a word for time, and publish_at is a delay.
var (
	sentName = regexp.MustCompile(`^((is|was|has|date|time|kafka)?(` + sentWords + `)(tokafka)?(flag|at|on|date|time|datetime|timestamp|ts)?` +
		`|(send|publish|process|processing|delivery|dispatch|publication|completion)(date|time|datetime|timestamp))(utc)?$`)
	statusName = regexp.MustCompile(`(status|state)(id|code|name)?$`)
	sentValue  = regexp.MustCompile(`^(` + sentWords + `|success|successful|succeeded|complete|finished|ok)$`)
	// Only such names and values are printed, so that they need no escapes in SQL, a shell or an env file.
	plainName  = regexp.MustCompile(`^[A-Za-z_]\w*$`)
	plainValue = regexp.MustCompile(`^[\w-]{1,32}$`)
)

// form is the way in which a column marks a row. The forms that say most come first.
type form int

const (
	namedStatus form = iota // status = 'sent'
	flag                    // sent = true
	filled                  // sent_at IS NOT NULL
	codedStatus             // status = 2, which may as well mean the opposite
)

// mark is a guess at how a poller marks a row as sent.
type mark struct {
	form
	column source.Column
	index  int    // of the column
	value  string // "" if the form is filled
	// notDefault means that the column has a default, and that value is another.
	notDefault bool
}

// maxStatuses is how many values of a status column are tried and named.
const maxStatuses = 8

// markColumns returns the unpublished columns of t that are named like a mark. Marking does not work with a filter.
func markColumns(c *config.Config, t *source.Table) []string {
	if !c.PublishesToKafka() || c.Filters() {
		return nil
	}
	created := creationColumn(c, t)
	return slices.DeleteFunc(routing.UnusedColumns(c, t), func(name string) bool {
		folded := creation.Fold(name)
		return name == created || !plainName.MatchString(name) || !sentName.MatchString(folded) && !statusName.MatchString(folded)
	})
}

// candidates returns the marks that some of the sampled rows have, and that a new row would not have.
func candidates(c *config.Config, s database.RowSample) (marks []mark) {
	t := s.Table()
	rows := slices.Concat(s.Recent, s.Oldest)
	for _, name := range markColumns(c, t) {
		m := mark{index: t.Column(name)}
		m.column = t.Columns[m.index]
		initial, hasDefault := defaultValue(s.Defaults[name])
		values := m.values(rows)
		isStatus := statusName.MatchString(creation.Fold(name))
		switch {
		case len(values) == 0:
		case !slices.ContainsFunc(values, func(v string) bool { return v != "0" && v != "1" }) && m.column.Kind != source.Text && !isStatus:
			m.form, m.value = flag, "1"
			if slices.Contains(values, "1") && initial != "1" {
				marks = append(marks, m)
			}
		case m.column.Kind == source.Time || (m.column.Kind == source.Number && !isStatus):
			m.form = filled
			if !m.column.NotNull && !hasDefault && !m.precedesCreation(rows, t.Column(creationColumn(c, t))) {
				marks = append(marks, m)
			}
		case len(values) <= maxStatuses:
			for _, m.value = range values {
				m.form, m.notDefault = codedStatus, hasDefault
				if sentValue.MatchString(creation.Fold(m.value)) {
					m.form = namedStatus
				}
				if plainValue.MatchString(m.value) && m.value != initial {
					marks = append(marks, m)
				}
			}
		}
	}
	slices.SortStableFunc(marks, func(a, b mark) int { return int(a.form - b.form) })
	return marks
}

// defaultValue returns a constant default as mark.of would, given its SQL, such as 'new'::text or b'0'.
func defaultValue(sql string) (value string, exists bool) {
	value, _, _ = strings.Cut(sql, "::")
	switch value {
	case "", "NULL":
		return "", false
	case "true", "b'1'":
		return "1", true
	case "false", "b'0'":
		return "0", true
	}
	return strings.Trim(value, "'()"), true
}

// of returns the column's value in a row, with a boolean as 0 or 1.
func (m mark) of(row *source.Row) (value string, present bool) {
	v := row.Values[m.index]
	value = strings.TrimRight(string(v.Data), " ") // a CHAR is padded
	if m.column.Kind == source.Boolean || m.column.Type == "bit(1)" {
		switch value {
		case "t", "\x01":
			value = "1"
		case "f", "\x00":
			value = "0"
		}
	}
	return value, v.State == source.Present
}

// values returns the column's distinct values, or just over maxStatuses of them.
func (m mark) values(rows []source.Row) (values []string) {
	for i := 0; i < len(rows) && len(values) <= maxStatuses; i++ {
		if v, present := m.of(&rows[i]); present && !slices.Contains(values, v) {
			values = append(values, v)
		}
	}
	return values
}

// precedesCreation reports whether the column's time is always before the creation of its row, to the second. It then
// describes the event, such as the publication of an article. created is the index of the creation time, or -1.
func (m mark) precedesCreation(rows []source.Row, created int) bool {
	if created < 0 || m.column.Kind != source.Time || rows[0].Table.Columns[created].Kind != source.Time {
		return false
	}
	second := func(text string) string { return text[:min(len(text), len("2006-01-02 15:04:05"))] }
	return !slices.ContainsFunc(rows, func(row source.Row) bool {
		at, present := m.of(&row)
		return present && second(at) >= second(string(row.Values[created].Data))
	})
}

// isOn reports whether an event's row has the mark.
func (m mark) isOn(e *event) bool { return m.isOnRow(e.row) }

func (m mark) isOnRow(row *source.Row) bool {
	value, present := m.of(row)
	return present && (m.form == filled || value == m.value)
}

// String describes the rows that have the mark.
func (m mark) String() string {
	if m.form == filled {
		return fmt.Sprintf("a value in %q", m.column.Name)
	}
	return m.column.Name + " = " + m.literal("'")
}

// assignable is false for a time that is stored as a number, whose unit is unknown.
func (m mark) assignable() bool { return m.form != filled || m.column.Kind == source.Time }

func (m mark) literal(quote string) string {
	switch {
	case m.column.Kind == source.Boolean && m.value == "1":
		return "true"
	case m.column.Kind == source.Boolean:
		return "false"
	case m.column.Kind == source.Number || m.form == flag:
		return m.value
	}
	return quote + m.value + quote
}

// dialect writes the settings' SQL.
type dialect struct {
	mysql bool
	quote string // around a string
}

// newDialect returns the dialect for some marks. An env file cannot have both kinds of quotes in a value, so strings get
// dollar quotes if a name needs double ones.
func newDialect(mysql bool, marks []mark) dialect {
	d := dialect{mysql: mysql, quote: "'"}
	if slices.ContainsFunc(marks, func(m mark) bool { return d.name(m) != m.column.Name }) {
		d.quote = "$v$"
	}
	return d
}

func (d dialect) name(m mark) string {
	if d.mysql || m.column.Name == strings.ToLower(m.column.Name) {
		return m.column.Name
	}
	return `"` + m.column.Name + `"`
}

// lacks returns the condition for a row without the mark.
func (d dialect) lacks(m mark) string {
	isNull := d.name(m) + " IS NULL"
	differs := d.name(m) + " <> " + m.literal(d.quote)
	switch {
	case m.form == filled:
		return isNull
	case m.column.NotNull:
		return differs
	}
	return isNull + " OR " + differs // in this order, a user can append AND and another value
}

// sets returns the assignment of the mark.
func (d dialect) sets(m mark) string {
	switch {
	case m.form != filled:
		return d.name(m) + " = " + m.literal(d.quote)
	case d.mysql && strings.Contains(m.column.Type, "("):
		return d.name(m) + " = now(6)"
	}
	return d.name(m) + " = now()"
}
