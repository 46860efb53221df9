package evidence_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/internal/evidence/internal/tally"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/sourcetest"
	"github.com/outboxd/outboxd/source/tenant"
)

const (
	outbox = "outbox"
	day    = 24 * time.Hour
)

var errDenied = errors.New("permission denied")

// A shape says which keys a table has.
type shape int

const (
	serial  shape = iota // integer ids and creation times
	untimed              // only integer ids
	uuids                // only creation times
	keyless              // neither
)

// connector is a connector, with its database and everything that it stores.
type connector struct {
	t     *testing.T
	shape shape

	tables   []*source.Table
	table    *source.Table     // the one that steps and questions are about
	rows     []database.Listed // of all tables, by Rank, which is the row's number
	inserts  int               // gives each row its own payload
	log      []source.Row
	position int // how many events of the log have been passed

	reports    []database.TableStart // that the engine has yet to take
	logReports []database.TableStart // that a scan of the log makes
	uncovered  string                // a table whose snapshot is unfinished
	invalid    error                 // what is wrong with the position
	onList     func() error          // called before the tables are listed
	onSeal     func() error          // called before the source determines the current rows
	doubted    []int                 // the rows that the source suspects of having bypassed the log
	listings   int                   // how often purging has counted the table
	seals      int                   // how often the source has determined the current rows
	unbounded  bool                  // it then finds too many, and no bound

	settings  evidence.Settings
	mapping   evidence.Mapping
	updates   bool   // they are intended
	printed   bool   // the sink is standard output
	cluster   string // its id, whose first word is the address of its broker; or ""
	address   string // of its broker, unless that is ""
	eventHubs bool
	noise     []int // the rows that are no events
	recorder  *evidence.Recorder
	logged    *observer.ObservedLogs
	parked    []string // the ids in the dead-letter topic
	saved     checkpoint.Checkpoint
	losses    *evidence.Losses
}

// A step is something that happens to a connector.
type (
	step    func(*connector)
	history []step
)

// scenario runs a subtest on a connector that has begun with an empty table, and has the given history.
func scenario(t *testing.T, name string, s shape, h history, test func(*testing.T, *connector)) {
	t.Helper()
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := &connector{t: t, shape: s, settings: settingsFor("a"), mapping: evidence.Mapping{RowID: "id"}, losses: &evidence.Losses{}}
			c.use(outbox)
			c.newRecorder()
			defer func() { c.recorder.Close() }()
			c.recorder.Begin(c.at())
			c.resume()
			c.do(h...)
			test(t, c)
		})
	})
}

func (c *connector) do(steps ...step) {
	for _, s := range steps {
		s(c)
		c.save()
	}
}

// use makes a table the current one. The connector starts on it if it is new.
func (c *connector) use(name string) {
	i := slices.IndexFunc(c.tables, func(t *source.Table) bool { return t.Name == name })
	if i >= 0 {
		c.table = c.tables[i]
		return
	}
	id := source.Column{Name: "id", Kind: source.Number}
	if c.shape == uuids || c.shape == keyless {
		id.Kind = source.Text
	}
	c.table = &source.Table{Name: name, Columns: []source.Column{id, {Name: "created", Kind: source.Time}, {Name: "payload"}}}
	c.tables = append(c.tables, c.table)
	c.reports = append(c.reports, database.TableStart{Table: name})
}

func settingsFor(topic string) evidence.Settings {
	return evidence.Settings{Place: topic, Format: "raw", Payload: "json"}
}

func (c *connector) today() evidence.Today {
	today := evidence.Today{Settings: func(*source.Table) evidence.Settings { return c.settings }, UpdatesIntended: c.updates, Printed: c.printed}
	if c.cluster != "" {
		today.Brokers, today.ClusterID = strings.Fields(c.cluster)[:1], func(context.Context) (string, error) { return c.cluster, nil }
	}
	if c.address != "" {
		today.Brokers = []string{c.address}
	}
	today.OffsetsUntrusted = c.eventHubs
	return today
}

func (c *connector) isEvent(row *source.Row) bool {
	return !slices.ContainsFunc(c.noise, func(n int) bool { return string(c.idOf(n)) == string(row.Values[0].Data) })
}

func (c *connector) counted(*source.Table) evidence.Columns {
	columns := evidence.Columns{ID: "id", Content: []string{"payload"}}
	if c.shape == serial || c.shape == uuids {
		columns.Created = "created"
	}
	return columns
}

func (c *connector) columns(t *source.Table) (id, created string, _ error) {
	return c.mapping.RowID, c.counted(t).Created, nil
}

func (c *connector) readTables() *evidence.Tables {
	return &evidence.Tables{DB: fakeDatabase{c: c}, Columns: c.columns, Counted: c.counted, Selects: c.isEvent}
}

// logger returns a logger whose warnings and errors replace those in c.logged.
func (c *connector) logger() *zap.Logger {
	core, logged := observer.New(zap.WarnLevel)
	c.logged = logged
	return zap.New(core)
}

func (c *connector) newRecorder() {
	c.recorder = evidence.NewRecorder(evidence.RecorderConfig{
		Positions: stream{fakeDatabase{c: c}}, Tables: c.readTables(), Counted: c.counted, Today: c.today(), Log: c.logger(),
		Validated: func() []*source.Table { return c.tables },
		Mappings: func() map[string]evidence.Mapping {
			mappings := map[string]evidence.Mapping{}
			for _, t := range c.tables {
				mappings[t.Name] = c.mapping
			}
			return mappings
		},
	})
}

func positionAfter(events int) source.Position {
	return source.Position("log1?" + strconv.Itoa(events))
}

func eventsBefore(at source.Position) int {
	n, _ := strconv.Atoi(strings.TrimPrefix(string(at), "log1?"))
	return n
}

func (c *connector) at() source.Position { return positionAfter(c.position) }

func (c *connector) resume() {
	c.recorder.Resume(c.t.Context(), c.at(), true, len(c.parked) > 0)
	c.save()
}

func (c *connector) save() {
	c.saved = checkpoint.Checkpoint{Position: c.at()}
	if n := len(c.parked); n > 0 {
		c.saved.Parked = []checkpoint.Parked{{ID: "entry", Table: outbox, Events: n, Last: int64(n)}}
	}
	c.recorder.SaveTo(&c.saved)
	c.recorder.Saved(c.saved)
}

func (c *connector) state() *evidence.State {
	state, err := evidence.Load(c.saved)
	require.NoError(c.t, "load the checkpoint", err)
	return state
}

// numbers expands a text such as "1-3 7 10-20/2", in which 2 is a stride.
func numbers(text string) (all []int) {
	for field := range strings.FieldsSeq(text) {
		var first, last, stride int
		_, _ = fmt.Sscanf(field, "%d-%d/%d", &first, &last, &stride) // the later parts are optional
		for n := first; n <= max(first, last); n += max(stride, 1) {
			all = append(all, n)
		}
	}
	return all
}

// idOf returns the id of the row with a number.
func (c *connector) idOf(n int) []byte {
	if c.table.Columns[0].Kind == source.Text {
		return fmt.Append(nil, "event-", n)
	}
	return fmt.Append(nil, n)
}

// write adds rows to the table, a second apart. Their creation times are backdated by age.
func (c *connector) write(rows string, age time.Duration) (written []source.Row) {
	for _, n := range numbers(rows) {
		time.Sleep(time.Second)
		c.inserts++
		created := time.Now().UTC().Add(-age)
		row := source.Row{Table: c.table, Tx: &source.Tx{CommitAt: time.Now()}}
		for _, value := range []string{string(c.idOf(n)), created.Format(time.DateTime), strconv.Itoa(c.inserts)} {
			row.Values = append(row.Values, source.Value{Data: []byte(value), State: source.Present})
		}
		written = append(written, row)

		listed := database.Listed{Row: row, Rank: int64(n)}
		if c.counted(c.table).Created != "" {
			listed.Made = created
		}
		listed.Tx = &source.Tx{CommitAt: listed.Made}
		c.rows = append(c.rows, listed)
	}
	slices.SortStableFunc(c.rows, func(a, b database.Listed) int { return cmp.Compare(a.Rank, b.Rank) })
	return written
}

func (c *connector) rowsOf(t *source.Table) []database.Listed {
	return slices.DeleteFunc(slices.Clone(c.rows), func(row database.Listed) bool { return row.Table != t })
}

// selected returns those of the current table's rows that have one of some numbers.
func (c *connector) selected(rows string) []database.Listed {
	wanted := numbers(rows)
	return slices.DeleteFunc(c.rowsOf(c.table), func(row database.Listed) bool { return !slices.Contains(wanted, int(row.Rank)) })
}

func setOf(rows []database.Listed) (set source.RowSet) {
	for _, row := range rows {
		set.Add(row.Values[0].Data, row.Made)
	}
	return set
}

func candidateOf(row database.Listed) *database.Candidate {
	return &database.Candidate{ID: row.Values[0].Data, Created: row.Made}
}

// insert commits rows, which then wait in the log.
func insert(rows string) step {
	return func(c *connector) { c.log = append(c.log, c.write(rows, 0)...) }
}

// read lets the connector catch up with the log.
func read(c *connector) {
	c.recorder.Count(c.t.Context(), c.log[c.position:], positionAfter(len(c.log)))
	c.position = len(c.log)
}

func publish(rows string) step { return func(c *connector) { c.do(insert(rows), read) } }

// bypass adds rows to the table that never enter the log.
func bypass(rows string) step { return backdate(rows, 0) }

// backdate is bypass for rows that look older than they are.
func backdate(rows string, age time.Duration) step { return func(c *connector) { c.write(rows, age) } }

func remove(rows string) step {
	return func(c *connector) {
		gone := numbers(rows)
		c.rows = slices.DeleteFunc(c.rows, func(row database.Listed) bool { return row.Table == c.table && slices.Contains(gone, int(row.Rank)) })
	}
}

func truncate(c *connector) { c.rows = nil }

func wait(d time.Duration) step { return func(*connector) { time.Sleep(d) } }

// in takes steps in another table.
func in(table string, steps ...step) step {
	return func(c *connector) {
		c.use(table)
		c.do(steps...)
		c.use(outbox)
	}
}

func apply(facts ...evidence.Fact) step { return func(c *connector) { c.recorder.Apply(facts...) } }

// skip discards the events of rows that were read.
func skip(rows string) step {
	return func(c *connector) {
		for _, n := range numbers(rows) {
			c.recorder.Apply(evidence.Skipped{Table: c.table.Name, ID: c.idOf(n)})
		}
	}
}

// park puts the events of rows that were read in the dead-letter topic.
func park(rows string) step {
	return func(c *connector) {
		for _, n := range numbers(rows) {
			c.parked = append(c.parked, string(c.idOf(n)))
		}
	}
}

// loseLetter parks an event whose letter has expired.
func loseLetter(c *connector) { c.parked = append(c.parked, "") }

// restart replaces the instance by one that loads the checkpoint.
func restart(c *connector) {
	c.recorder.Close()
	c.newRecorder()
	c.recorder.Load(c.saved, false)
	c.resume()
}

// leaveOut starts the table with existing rows, as OUTBOXD_START=now does.
func leaveOut(rows string) step {
	return func(c *connector) {
		c.write(rows, 0)
		c.do(apply(evidence.Started{Table: c.table.Name, LeftOut: setOf(c.selected(rows))}), restart)
	}
}

// leaveOutMany is leaveOut for a source that knows only the number of the rows and their highest id.
func leaveOutMany(rows string) step {
	return func(c *connector) {
		count := int64(len(c.write(rows, 0)))
		bounds := source.RowSet{Partial: true, MaxID: setOf(c.selected(rows)).MaxID, Count: count}
		c.do(apply(evidence.Started{Table: c.table.Name, LeftOut: bounds}), restart)
	}
}

// takeOver starts the table with rows that another program may have published.
func takeOver(rows string) step {
	return func(c *connector) { c.do(bypass(rows), apply(evidence.TakenOver{}), restart) }
}

// upgrade drops the tally, which release 0.2.0 does not have.
func upgrade(c *connector) {
	c.saved.Tally = ""
	restart(c)
}

// jump moves the position to the end of the log, and records a gap that is not sealed yet.
func jump(c *connector) {
	c.recorder.Apply(evidence.Gap{Reason: "checkpoint set"})
	c.recorder.Jump(c.at(), positionAfter(len(c.log)))
	c.position = len(c.log)
}

// passOver loses the events of some rows in a gap, which the next start narrows.
func passOver(rows string) step { return func(c *connector) { c.do(insert(rows), jump, restart) } }

// sealAll limits the exclusions whose rows are unknown to all current rows, as a command does.
func sealAll(c *connector) { c.recorder.Apply(evidence.Sealed{outbox: setOf(c.rowsOf(c.table))}) }

// suspect reports a change by which rows can bypass the log, such as a table swap.
func suspect(c *connector) {
	c.reports = append(c.reports, database.TableStart{Table: c.table.Name, Unknown: true, Supplement: true})
}

// suspectInLog is suspect for a change that the connector has yet to read.
func suspectInLog(c *connector) {
	c.logReports = append(c.logReports, database.TableStart{Table: c.table.Name, Unknown: true, Supplement: true})
}

// unlistable makes every listing of the tables fail, so that a period has only bounds, as that of a large table does.
func unlistable(c *connector) { c.onList = func() error { return errDenied } }

// uncover makes a table's snapshot unfinished.
func uncover(table string) step { return func(c *connector) { c.uncovered = table } }

func listable(c *connector) { c.onList = nil }

// configure changes the topic of the commands and of the next start.
func configure(topic string) step { return func(c *connector) { c.settings.Place = topic } }

func moveTo(topic string) step { return func(c *connector) { c.do(configure(topic), restart) } }

func useCluster(name string) step { return func(c *connector) { c.cluster = name } }

func usePayload(kind string) step { return func(c *connector) { c.settings.Payload = kind } }

// addNoise adds rows that a filter keeps from being events.
func addNoise(rows string) step {
	return func(c *connector) {
		c.noise = append(c.noise, numbers(rows)...)
		c.write(rows, 0)
	}
}

// rewrite changes the table's saved ledger into what only a release, or a lack of room, would have left.
func rewrite(change func(*ledger.Table)) step {
	return func(c *connector) {
		l, err := ledger.Parse(c.saved.Ledger)
		require.NoError(c.t, "parse the ledger", err)
		change(l.Tables[outbox])
		read := tally.Of(c.saved)
		c.saved.Ledger = l.EncodeFor(nil)
		c.saved.Tally = read.Encode(c.saved.Ledger)
		restart(c)
	}
}

// asRelease makes the connector record no settings until its topic is configured, like the releases up to 0.5.0.
func asRelease(c *connector) {
	c.settings = evidence.Settings{}
	c.do(rewrite(func(t *ledger.Table) { t.Settings = evidence.Settings{} }))
}

func changeFormat(c *connector) {
	c.settings.Format = "envelope"
	restart(c)
}

// alter lets the connector notice an update of rows.
func alter(rows string) step {
	return func(c *connector) {
		for _, n := range numbers(rows) {
			c.recorder.Alter(c.table.Name, [][]byte{c.idOf(n)})
		}
	}
}

// lose lets purging find that today's topic lacks the records of rows.
func lose(rows string) step {
	return func(c *connector) {
		var found evidence.Incidents
		for _, row := range c.selected(rows) {
			found.Add(c.table.Name, c.settings.Place, candidateOf(row))
		}
		c.losses.Add(&found)
	}
}

// giveUp takes every offer.
func giveUp(c *connector) {
	for _, offer := range c.offers() {
		require.Equal(c.t, "the offer is taken", c.losses.GiveUp(c.offers(), offer.Name), true)
	}
}

// reloadLosses replaces the loss note by what another process would load.
func reloadLosses(c *connector) {
	var err error
	c.losses, err = evidence.ParseLosses(c.losses.Encode())
	require.NoError(c.t, "parse the loss note", err)
}

func (c *connector) offers() []evidence.Offer { return c.state().Offers(c.losses, c.today()) }

// kindsOf describes offers as in "move, missing move, missing loss".
func kindsOf(offers []evidence.Offer) string {
	var kinds []string
	for _, o := range offers {
		kind, _, _ := strings.Cut(o.Name, "-")
		kinds = append(kinds, words(when(o.Missing, "missing"), when(o.Parked, "parked"), kind))
	}
	return strings.Join(kinds, ", ")
}

func (c *connector) proverConfig() evidence.Config {
	db := fakeDatabase{c: c}
	return evidence.Config{Log: db, DeadLetters: db, Store: store{c: c}, Columns: c.columns, Counted: c.counted, Today: c.today()}
}

// proof returns the proof of a command that finds the position valid.
func (c *connector) proof(listed ...evidence.Candidates) *evidence.Proof {
	p, err := evidence.New(c.proverConfig()).Prove(c.t.Context(), listed...)
	require.NoError(c.t, "prove", err)
	p.Consult(func() *evidence.Losses { return c.losses }, true)
	return p
}

// proofWithoutLog returns the proof of a command that finds the position lost.
func (c *connector) proofWithoutLog() *evidence.Proof {
	p, err := evidence.WithoutLog(c.t.Context(), c.saved, c.state(), c.counted, fakeDatabase{c: c}, evidence.PositionLost)
	require.NoError(c.t, "prove", err)
	p.CompareWith(c.t.Context(), c.today())
	p.Consult(func() *evidence.Losses { return c.losses }, true)
	return p
}

// statuses returns the verdicts by which purging and marking go.
func (c *connector) statuses() string {
	table := maintained{c: c}
	p := c.proof(evidence.Candidates{Table: table, Rows: table.all()})
	return c.describe(func(row database.Listed) string { return label(p.VerdictFor(c.table, candidateOf(row))) })
}

// kept returns the objections to purging, if Kafka shows the same about each row.
func (c *connector) kept(record evidence.Record) string {
	p, seen := c.proof(), evidence.Sighting{Record: record, Location: evidence.Location{Topic: c.settings.Place}}
	return c.describe(func(row database.Listed) string {
		o := p.ObjectionToPurging(c.losses, c.table, candidateOf(row), seen)
		return words(string(o.Reason), when(o.Waivable, "waivable"), when(o.Lost, "newly"))
	})
}

// audit is an Audit to which all rows have been added.
type audit struct {
	*evidence.Audit
	proof *evidence.Proof
	rows  []evidence.Row // of the current table
}

func (c *connector) audit(p *evidence.Proof, cleanup evidence.Cleanup) *audit {
	a := &audit{Audit: evidence.NewAudit(p, cleanup), proof: p}
	for _, t := range c.tables {
		a.AddTable(t)
		for _, listed := range c.rowsOf(t) {
			row := c.rowOf(listed)
			a.AddRow(&row, &listed.Row)
			if t == c.table {
				a.rows = append(a.rows, row)
			}
		}
	}
	return a
}

func (c *connector) rowOf(listed database.Listed) evidence.Row {
	return evidence.Row{
		Table: listed.Table.Name, ID: listed.Values[0].Data, Created: listed.Made, Rank: listed.Rank,
		Location: evidence.Location{Topic: c.settings.Place},
	}
}

// verdicts returns those of verify, if Kafka has records of the found rows and shows the same for each of the others.
func (a *audit) verdicts(found string, others evidence.Record) string {
	rest := withoutRecord(a.rows, found, func(row evidence.Row) { a.Found(a.proof, row) })
	return describe(rest, func(row evidence.Row) string { return label(a.VerdictFor(a.proof, row, others)) })
}

// withoutRecord passes the found rows to note, each with a record from its creation time. It returns the others.
func withoutRecord(rows []evidence.Row, found string, note func(evidence.Row)) (rest []evidence.Row) {
	hasRecord := numbers(found)
	for _, row := range rows {
		if slices.Contains(hasRecord, int(row.Rank)) {
			row.Location.Committed = cmp.Or(row.Created, time.Unix(1, 0))
			note(row)
		} else {
			rest = append(rest, row)
		}
	}
	return rest
}

// label describes a verdict as in "excluded/left_out at-start".
func label(v evidence.Verdict) string {
	status := v.Status.String() + when(v.Reason != "", "/"+string(v.Reason))
	return words(status, when(v.AtStart, "at-start"), when(v.Assumed, "assumed"),
		when(v.Earlier, "earlier"), when(v.Elsewhere, "elsewhere"), when(v.GivenUp, "given-up"))
}

func when(condition bool, word string) string {
	if condition {
		return word
	}
	return ""
}

func words(all ...string) string { return strings.Join(strings.Fields(strings.Join(all, " ")), " ") }

// describe sums up an answer for each row as in "1-3 delivered, 4 parked". It omits the rows whose answer is "".
func describe(rows []evidence.Row, answer func(evidence.Row) string) string {
	answers := make([]string, len(rows))
	for i, row := range rows {
		answers[i] = answer(row)
	}
	var runs []string
	for next := 0; next < len(rows); {
		first, last := next, next
		for last+1 < len(rows) && answers[last+1] == answers[first] {
			last++
		}
		next = last + 1
		if answers[first] != "" {
			runs = append(runs, fmt.Sprint(rows[first].Rank, when(last > first, fmt.Sprint("-", rows[last].Rank)), " ", answers[first]))
		}
	}
	return strings.Join(runs, ", ")
}

// describe is that function for the rows of the current table.
func (c *connector) describe(answer func(database.Listed) string) string {
	var rows []evidence.Row
	byRank := map[int64]database.Listed{}
	for _, listed := range c.rowsOf(c.table) {
		rows = append(rows, c.rowOf(listed))
		byRank[listed.Rank] = listed
	}
	return describe(rows, func(row evidence.Row) string { return answer(byRank[row.Rank]) })
}

// stream is the engine's source.
type stream struct{ fakeDatabase }

func (s stream) TakeStarts() (reports []database.TableStart) {
	reports, s.c.reports = s.c.reports, nil
	return reports
}

func (s stream) CurrentRows(context.Context) (map[string]source.RowSet, error) {
	current := map[string]source.RowSet{}
	for _, t := range s.c.tables {
		current[t.Name] = setOf(s.c.rowsOf(t))
		if s.c.unbounded {
			current[t.Name] = source.RowSet{Partial: true}
		}
	}
	s.c.seals++
	if s.c.onSeal != nil {
		if err := s.c.onSeal(); err != nil {
			return nil, err
		}
	}
	return current, nil
}

// fakeDatabase is a command's source, and the dead-letter topic.
type fakeDatabase struct {
	sourcetest.Empty
	c       *connector
	tenants tenant.Source
}

func (d fakeDatabase) Tenants() tenant.Source { return d.tenants }

func (d fakeDatabase) TakeStarts() []database.TableStart { return d.c.logReports }

func (d fakeDatabase) ValidatePosition(context.Context, source.Position) error { return d.c.invalid }

// LogEnd gives a change that only logReports has a place in the log, so that a checkpoint has not passed it.
func (d fakeDatabase) LogEnd(context.Context) (string, error) {
	return string(positionAfter(len(d.c.log) + len(d.c.logReports))), nil
}

func (fakeDatabase) HasPassed(at source.Position, logEnd string) (bool, error) {
	return eventsBefore(at) >= eventsBefore(source.Position(logEnd)), nil
}

func (d fakeDatabase) ScanLog(_ context.Context, from source.Position, _ string, take func([]source.Row) error) error {
	return take(d.c.log[eventsBefore(from):])
}

func (d fakeDatabase) CoveredTables(context.Context, source.Position) (names []string, _ error) {
	for _, t := range d.c.tables {
		if t.Name != d.c.uncovered {
			names = append(names, t.Name)
		}
	}
	return names, nil
}

func (d fakeDatabase) List(ctx context.Context, listing database.Listing, take func([]database.Listed) error) error {
	require.Equal(d.c.t, "the listing names its columns", listing.Columns != nil, true)
	if d.c.onList != nil {
		if err := cmp.Or(d.c.onList(), ctx.Err()); err != nil {
			return err
		}
	}
	for _, t := range d.c.tables {
		if rows := d.c.rowsOf(t); len(rows) > 0 {
			if err := take(rows); err != nil {
				return err
			}
		}
	}
	return nil
}

func (d fakeDatabase) ParkedEvents(_ context.Context, entries []checkpoint.Parked, visit func(string, []byte)) (incomplete []string, _ error) {
	for _, id := range d.c.parked {
		if id == "" {
			incomplete = append(incomplete, entries[0].ID)
		} else {
			visit(outbox, []byte(id))
		}
	}
	return incomplete, nil
}

// maintained is the current table, as purging sees it.
type maintained struct {
	sourcetest.PlainTable
	c *connector
}

func (m maintained) Table() *source.Table { return m.c.table }

func (m maintained) all() (rows []database.Candidate) {
	for _, row := range m.c.rowsOf(m.c.table) {
		candidate := candidateOf(row)
		candidate.Doubt = when(slices.Contains(m.c.doubted, int(row.Rank)), database.DoubtAttached)
		rows = append(rows, *candidate)
	}
	return rows
}

func (m maintained) Candidates(context.Context, database.CandidateQuery) (database.CandidatePage, error) {
	m.c.listings++
	if m.c.onList != nil {
		if err := m.c.onList(); err != nil {
			return database.CandidatePage{}, err
		}
	}
	return database.CandidatePage{Rows: m.all(), Done: true}, nil
}

type store struct {
	checkpoint.Store
	c *connector
}

func (s store) Load(context.Context) (checkpoint.Checkpoint, error) { return s.c.saved, nil }
