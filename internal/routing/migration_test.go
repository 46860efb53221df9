package routing

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/source"
)

// connector is what an engine does with its remembered columns.
type connector struct {
	t      *testing.T
	env    []string
	cfg    *config.Config
	memory *columnMemory
}

func newConnector(t *testing.T, env ...string) *connector {
	c := &connector{t: t}
	c.start(checkpoint.Checkpoint{}, env)
	return c
}

func (c *connector) start(saved checkpoint.Checkpoint, env []string) {
	c.env = env
	c.cfg = configtest.Load(c.t, env...)
	c.memory = newColumnMemory(c.cfg)
	c.memory.Recall(saved)
}

// restart starts again from the saved columns, with more settings. current is the table's definition.
func (c *connector) restart(current *source.Table, settings ...string) {
	c.start(checkpoint.Checkpoint{Columns: c.memory.Stored()}, slices.Concat(c.env, settings))
	c.memory.Assume(current, true)
}

// publish returns the record of a row, or the fault at which the engine stops.
func (c *connector) publish(row source.Row) (string, *fault.Error) {
	c.t.Helper()
	if _, err := c.memory.FirstRefused([]source.Row{row}); err != nil {
		return "", fault.As(err)
	}
	messages, err := c.memory.router().Route([]source.Row{row}, nil)
	require.NoError(c.t, "route the row", err)
	m := messages[0]
	record := fmt.Sprintf("%s %s", strings.TrimPrefix(m.Topic, "outbox.event."), m.Key)
	for _, h := range m.Headers {
		if h.Name != "source" {
			record += fmt.Sprintf(" %s=%s", h.Name, h.Value)
		}
	}
	return record, nil
}

func (c *connector) mustPublish(row source.Row) {
	c.t.Helper()
	_, stop := c.publish(row)
	require.Equal(c.t, "the stop", stop, nil)
}

// textRow returns a row of a table such as "outbox id payload type=made note=". A column's value is its name, unless
// another is given, and an empty one is NULL.
func textRow(definition string) source.Row {
	fields := strings.Fields(definition)
	row := source.Row{Table: textTable(fields[0]), Tx: &source.Tx{}}
	for _, field := range fields[1:] {
		name, value, given := strings.Cut(field, "=")
		name, isNumber := strings.CutSuffix(name, ":number")
		if !given {
			value = name
		}
		row.Table.Columns = append(row.Table.Columns, source.Column{Name: name, Type: "text"})
		if isNumber {
			row.Table.Columns[len(row.Values)].Kind = source.Number
		}
		row.Values = append(row.Values, source.Value{State: source.Present, Data: []byte(value)})
		if value == "" {
			row.Values[len(row.Values)-1] = source.Value{State: source.Null}
		}
	}
	return row
}

func TestMigrationsThatChangeNothing(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ name, env, before, after, pins string }{
		{"an id is added", "", "id", "id event_id", "ID=id"},
		{"the other id is added", "", "event_id", "event_id id", "ID=event_id"},
		{"a topic and a key are added", "", "id", "id aggregate_type aggregate_id", "AGGREGATE_TYPE=none AGGREGATE_ID=none"},
		{"a type is added", "", "id", "id type", "EVENT_TYPE=none"},
		{"a second type is added", "", "id event_type", "id event_type type", "EVENT_TYPE=event_type"},
		{"a second key is added", "", "id aggregateid", "id aggregateid aggregate_id=", "AGGREGATE_ID=aggregateid"},
		{"a trace is added", "HEADERS=id,traceparent", "id traceparent", "id traceparent tracingspancontext", "TRACE=traceparent"},
		{"a type's header exists", "COLUMN_PLACEMENT=kind:header:eventType", "id kind", "id kind type", "EVENT_TYPE=none"},
		{"an id ends the need for camelCase", "", "eventId eventType", "eventId eventType id", "ID=eventId EVENT_TYPE=eventType"},
		{"a row id is added", "COLUMN_ID=$.id", `payload={"id":1}`, `payload={"id":1} id`, ""},
		{"Debezium's names are replaced", "", "id=1 aggregatetype=t aggregateid=k type=e", "event_id=1 aggregate_type=t aggregate_id=k event_type=e", ""},
		{"a preset's name is taken", "COLUMN_AGGREGATE_ID=aggregate_id", "id aggregateid=k", "id aggregate_id=k", ""},
		{"a rename to camelCase", "", "id event_type=e", "id eventType=e", "EVENT_TYPE=eventType"},
		{"an unpublished type is dropped", "HEADERS=id", "id type", "id", ""},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			var env []string
			for setting := range strings.FieldsSeq(tc.env) {
				env = append(env, config.Prefix+setting)
			}
			row := func(columns string) source.Row {
				if !strings.Contains(columns, "payload") {
					columns += " payload"
				}
				return textRow("outbox " + columns)
			}
			before, after := row(tc.before), row(tc.after)
			c := newConnector(t, env...)
			want, _ := c.publish(before)
			settings, counted := settingsOf(c.cfg, before.Table), CountedColumns(c.cfg)(before.Table)

			for range 2 {
				for _, r := range []source.Row{after, before, after} { // a crash repeats earlier rows
					expect.Equal(t, "the settings", settingsOf(c.cfg, r.Table), settings)
					expect.Equal(t, "the row id", CountedColumns(c.cfg)(r.Table).FirstID, counted.FirstID)
					got, stop := c.publish(r)
					require.Equal(t, "the stop", stop, nil)
					expect.Equal(t, "the record", got, want)
				}
				c.restart(after.Table)
			}

			mapping, _ := Describe(c.cfg, after.Table)
			keeping, _, _ := strings.Cut(mapping.Warning, "To publish")
			pins := configtest.Pasted(t, keeping, env...)
			expect.Equal(t, "the printed pins", strings.ReplaceAll(strings.Join(pins, " "), "OUTBOXD_COLUMN_", ""), tc.pins)
			got, _ := newConnector(t, slices.Concat(env, pins)...).publish(after)
			expect.Equal(t, "the record without a checkpoint", got, want)
			c.restart(after.Table, pins...)
			mapping, _ = Describe(c.cfg, after.Table)
			expect.Equal(t, "the warning with the pins", mapping.Warning, "")
		})
	}
}

func TestMigrationsThatStop(t *testing.T) {
	t.Parallel()
	const usual = "id=1 aggregate_type=t aggregate_id=k type=e payload"
	for _, tc := range []struct {
		name, env, first, then string
		fix                    string // completes a printed variable that has no value
	}{
		{"the key is renamed", "", usual, "id=1 aggregate_type=t order_id=k type=e payload", "AGGREGATE_ID=order_id"},
		{"the type is renamed", "", usual, "id=1 aggregate_type=t aggregate_id=k kind=e payload", "EVENT_TYPE=kind"},
		{"the id is renamed", "", usual, "uuid=1 aggregate_type=t aggregate_id=k type=e payload", "ID=uuid"},
		{"the key and the payload are renamed", "COLUMN_PAYLOAD=payload", usual, "id=1 aggregate_type=t order_id=k type=e body", "AGGREGATE_ID=order_id PAYLOAD=body"},
		{"a configured key is renamed", "COLUMN_AGGREGATE_ID=aggregate_id", usual, "id=1 aggregate_type=t order_id=k type=e payload", "AGGREGATE_ID=order_id"},
		{"a configured id is renamed", "COLUMN_ID=id", usual, "uuid=1 aggregate_type=t aggregate_id=k type=e payload", "ID=uuid"},
		{"a configured topic is renamed", "COLUMN_AGGREGATE_TYPE=aggregate_type", usual, "id=1 entity=t aggregate_id=k type=e payload", "AGGREGATE_TYPE=entity"},
		{"the key moves", "", usual, "id=1 aggregate_type=t type=e payload aggregateid=k", ""},
		{"the key gets another type", "", usual, "id=1 aggregate_type=t aggregateid:number=k type=e payload", ""},
		{"the rival takes the last place", "", "id=1 payload type=e event_type=e", "id=1 payload event_type=e", ""},
		{"the key is left NULL", "", usual, "id=1 aggregate_type=t aggregate_id= type=e payload aggregateid=k", ""},
		{"so is a pinned one", "COLUMN_AGGREGATE_ID=aggregate_id", usual, "id=1 aggregate_type=t aggregate_id= type=e payload aggregateid=k", ""},
		{"the id could replace it", "ON_NULL_KEY=id", usual, "id=1 aggregate_type=t aggregate_id= type=e payload aggregateid=k", ""},
		{"even a pinned one", "ON_NULL_KEY=id COLUMN_AGGREGATE_ID=aggregate_id", usual, "id=1 aggregate_type=t aggregate_id= type=e payload aggregateid=k", ""},
		{"the topic is left NULL", "", usual, "id=1 aggregate_type= aggregate_id=k type=e payload aggregatetype=t", ""},
		{"the type is left NULL", "", usual, "id=1 aggregate_type=t aggregate_id=k type= payload event_type=e", ""},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			var env []string
			for setting := range strings.FieldsSeq(tc.env) {
				env = append(env, config.Prefix+setting)
			}
			first, then := textRow("outbox "+tc.first), textRow("outbox "+tc.then)
			c := newConnector(t, env...)
			c.mustPublish(textRow("outbox " + strings.TrimSuffix(tc.first, " event_type=e")))
			want, _ := c.publish(first)
			place := settingsOf(c.cfg, first.Table)

			var stop *fault.Error
			for range 2 {
				_, stop = c.publish(then)
				require.Equal(t, "it stops", stop != nil, true)
				c.restart(then.Table)
			}
			var fix []string
			for setting := range strings.FieldsSeq(tc.fix) {
				variable, _, _ := strings.Cut("OUTBOXD_COLUMN_"+setting, "=")
				expect.Equal(t, "the fix names "+variable, strings.Contains(stop.Fix.String(), variable) || variable == "OUTBOXD_COLUMN_PAYLOAD", true)
				fix = append(fix, "OUTBOXD_COLUMN_"+setting)
			}
			isRename := fix != nil
			if !isRename {
				fix = configtest.Pasted(t, stop.Fix.String())[:1]
			}
			c.restart(then.Table, fix...)
			rows := []source.Row{then}
			if isRename {
				rows = []source.Row{first, then} // the log may still have either
				expect.Equal(t, "the settings", settingsOf(c.cfg, then.Table).Disagree(place), false)
			}
			for _, row := range rows {
				got, stop := c.publish(row)
				require.Equal(t, "the stop after the fix", stop, nil)
				expect.Equal(t, "the record", got, want)
			}
		})
	}
}

func TestSettingsOverrideTheMemory(t *testing.T) {
	t.Parallel()
	row := textRow("outbox id payload aggregate_id type order_id")
	const remembered = "outbox id id=id"
	for _, tc := range []struct{ name, setting, with, afterwards string }{
		{"an adopted column stays", "COLUMN_AGGREGATE_ID=aggregate_id", "outbox aggregate_id id=id", "outbox aggregate_id id=id"},
		{"a wrong deploy is undone", "COLUMN_AGGREGATE_ID=order_id", "outbox order_id id=id", remembered},
		{"a pin is removed", "COLUMN_AGGREGATE_ID=none", remembered, remembered},
		{"a topic asks for the type", "TOPIC={event_type}", "type id id=id eventType=type", remembered + " eventType=type"},
	} {
		c := newConnector(t)
		c.mustPublish(textRow("outbox id payload"))
		c.restart(row.Table, config.Prefix+tc.setting)
		got, _ := c.publish(row)
		expect.Equal(t, tc.name+": with the setting", got, tc.with)
		c.env = nil
		c.restart(row.Table)
		got, _ = c.publish(row)
		expect.Equal(t, tc.name+": without it", got, tc.afterwards)
	}
}

// The engine looks at a whole batch before it routes any of its rows.
func TestFormerColumnOutlastsItsRemoval(t *testing.T) {
	t.Parallel()
	c := newConnector(t)
	want, _ := c.publish(textRow("outbox id aggregateid=k payload"))
	old, contracted := textRow("outbox id aggregateid=k payload aggregate_id:number="), textRow("outbox id payload aggregate_id:number=k")
	c.restart(contracted.Table, "OUTBOXD_COLUMN_AGGREGATE_ID=aggregate_id")
	for _, row := range []source.Row{old, contracted, old} {
		got, _ := c.publish(row)
		expect.Equal(t, "the record", got, want)
	}
}

func TestUnrelatedRivalCanBeDismissed(t *testing.T) {
	t.Parallel()
	c := newConnector(t)
	c.mustPublish(textRow("outbox id payload event_type"))
	row := textRow("outbox id payload event_type= type")
	_, stop := c.publish(row)
	c.restart(row.Table, configtest.Pasted(t, stop.Fix.String())[1])
	got, stop := c.publish(row)
	require.Equal(t, "the stop", stop, nil)
	expect.Equal(t, "the record has the rival's value", strings.HasSuffix(got, "=type"), false)
}

func TestTableWithoutEventsMayBeMigrated(t *testing.T) {
	t.Parallel()
	c := newConnector(t)
	c.memory.Assume(textTable("outbox id payload type"), false)
	got, stop := c.publish(textRow("outbox id payload aggregate_id event_id"))
	require.Equal(t, "the stop", stop, nil)
	expect.Equal(t, "the first record", got, "outbox aggregate_id id=id")
}

func TestNewTenantTakesTheColumnsOfItsSiblings(t *testing.T) {
	t.Parallel()
	c := newConnector(t, "OUTBOXD_TABLES=t_*,bills")
	c.mustPublish(textRow("t_1 id payload aggregateid"))
	c.restart(textTable("t_1 id payload aggregateid"))
	for _, tc := range []struct{ row, want string }{
		{"t_2 id payload aggregateid event_id aggregate_id aggregate_type", "t_2 aggregateid id=id"},
		{"t_3 id payload aggregate_id type", "t_3 aggregate_id id=id"},
		{"bills id payload aggregate_type", "aggregate_type id id=id aggregateType=aggregate_type"},
	} {
		got, _ := c.publish(textRow(tc.row))
		expect.Equal(t, tc.row, got, tc.want)
	}

	c.memory.Forget(func(table string) bool { return table != "public.t_2" })
	got, stop := c.publish(textRow("t_1 id payload"))
	require.Equal(t, "the stop of a tenant that was created again", stop, nil)
	expect.Equal(t, "its record", got, "t_1 id id=id")
}

func TestFixLeavesOtherTablesAlone(t *testing.T) {
	t.Parallel()
	c := newConnector(t, "OUTBOXD_TABLES=outbox,bills")
	bill, moved := textRow("bills id payload aggregateid=k"), textRow("outbox id aggregate_id=k payload")
	c.mustPublish(textRow("outbox id payload aggregateid=k"))
	c.mustPublish(bill)
	_, stop := c.publish(moved)
	fix := stop.Fix.String()
	require.Equal(t, "the fix gives the table an alias", strings.Contains(fix, "write public_outbox= before its name"), true)

	aliased := "OUTBOXD_TABLES=public_outbox=outbox,bills"
	c.restart(moved.Table, aliased, configtest.Pasted(t, fix, aliased)[0])
	for _, row := range []source.Row{moved, bill} {
		got, _ := c.publish(row)
		expect.Equal(t, "the record", got, row.Table.Name+" k id=id")
	}
}

// An instance that regains its lease loads its own save, and continues after the rows that it has read since.
func TestLoadKeepsTheFirstEventThatIsNotSavedYet(t *testing.T) {
	t.Parallel()
	c := newConnector(t)
	c.memory.Assume(textTable("outbox id payload"), false)
	saved := checkpoint.Checkpoint{Columns: c.memory.Stored()}
	want, _ := c.publish(textRow("outbox id payload"))
	c.memory.Recall(saved)
	got, _ := c.publish(textRow("outbox id payload aggregate_id"))
	expect.Equal(t, "the record", got, want)
}

// A migratedColumn has one part of each event, or something else if its value is junk.
type migratedColumn struct{ name, value string }

// Each series adds, renames, abandons and drops columns at random. The records must never change, and only a column that is
// abandoned or dropped may stop the connector, once, with a fix that works.
func TestSeriesOfMigrations(t *testing.T) {
	t.Parallel()
	roles := [][2]string{{"aggregate_id", "aggregateid"}, {"aggregate_type", "aggregatetype"}, {"event_type", "type"}, {"id", "event_id"}}
	var stops, renames int
	for seed := range uint64(100) {
		random := rand.New(rand.NewPCG(seed, 0))
		columns := []migratedColumn{{"payload", "{}"}}
		for i, names := range roles {
			if i == 3 || random.IntN(3) > 0 {
				columns = append(columns, migratedColumn{names[random.IntN(2)], fmt.Sprint("v", i)})
			}
		}
		row := func(empty string) source.Row {
			text := "outbox"
			for _, c := range columns {
				if c.name == empty {
					c.value = ""
				}
				text += " " + c.name + "=" + c.value
			}
			return textRow(text)
		}
		index := func(name string) int {
			return slices.IndexFunc(columns, func(c migratedColumn) bool { return c.name == name })
		}
		c := newConnector(t)
		want, _ := c.publish(row(""))
		expectSame := func(step string, r source.Row, mayStop bool) {
			got, stop := c.publish(r)
			if stop != nil && mayStop {
				stops++
				c.restart(r.Table, printedSetting.FindString(stop.Fix.String()))
				got, stop = c.publish(r)
			}
			if got != want {
				t.Fatalf("seed %d, %s, with %v and %v: got %q, %v; want %q", seed, step, columns, c.env, got, stop, want)
			}
		}

		for range 12 {
			role := random.IntN(len(roles))
			value, flip := fmt.Sprint("v", role), random.IntN(2)
			name, other := roles[role][flip], roles[role][1-flip]
			isPublished := index(other) >= 0 && columns[index(other)].value == value
			isConfigured := slices.ContainsFunc(c.env, func(s string) bool { return strings.HasSuffix(s, "="+other) })
			switch step := random.IntN(4); {
			case index(name) >= 0:
				if columns[index(name)].value == "junk" {
					columns = slices.Delete(columns, index(name), index(name)+1)
				}
			case step == 0 && isPublished && !isConfigured:
				renames++
				columns[index(other)].name = name
			case step == 1 && isPublished && !isConfigured:
				columns = append(columns, migratedColumn{name, value})
				expectSame("expanded", row(name), false)
				expectSame("both are written", row(""), false)
				if random.IntN(2) == 0 && role != 3 {
					expectSame("the old one is abandoned", row(other), true)
					expectSame("an old instance writes", row(name), false)
				}
				columns = slices.Delete(columns, index(other), index(other)+1)
				expectSame("contracted", row(""), true)
			default:
				columns = append(columns, migratedColumn{name, "junk"})
			}
			if random.IntN(3) == 0 {
				c.restart(row("").Table)
			}
			expectSame("migrated", row(""), false)
		}
	}
	expect.Equal(t, "some series have stops and renames", stops > 0 && renames > 0, true)
}

var printedSetting = regexp.MustCompile(`OUTBOXD_\w+=\w+`)
