package evidence

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/internal/evidence/internal/versions"
	"github.com/outboxd/outboxd/source"
)

// Settings identifies how a table's rows become records.
type Settings = ledger.Settings

// Today describes how this process would publish a row. With the zero value, every row is held against Kafka.
type Today struct {
	// Settings returns those of a table, without the cluster.
	Settings func(*source.Table) Settings
	// Place names a table's topic and key, for a message. It may be nil.
	Place func(table string) string
	// Columns is for a Recorder. If it is nil, no columns are remembered, and no migration is refused.
	Columns ColumnMemory
	// Brokers are the configured addresses, and ClusterID asks them for their cluster's id. They may be empty.
	Brokers   []string
	ClusterID func(context.Context) (string, error)
	// Printed means that the sink is standard output.
	Printed bool
	// UpdatesIntended is an explicit OUTBOXD_ON_UPDATE=ignore.
	UpdatesIntended bool
	// Adopted means that these settings replace the connector's last ones, as in a recovery. Otherwise they may be wrong.
	Adopted bool
	// OffsetsUntrusted means that the brokers are a service whose offsets were never tested, so that they break no topic.
	OffsetsUntrusted bool
}

// cluster returns today's cluster, given the one that the connector has last published to.
//
// It is another only if both its addresses and its id are. One that was recreated at a known address has lost its
// records, and so counts as the same. So does one that cannot be asked.
func (t Today) cluster(ctx context.Context, last ledger.Cluster) ledger.Cluster {
	switch {
	case t.Printed:
		return ledger.Cluster{ID: ledger.Stdout}
	case last.ID == ledger.Stdout: // whatever the cluster is, it must not pass for that
		last.ID = ledger.Other
	}
	if t.ClusterID == nil {
		return last
	}
	if t.sharesAddress(last) {
		return ledger.Cluster{ID: last.ID, Brokers: t.Brokers}
	}
	id, err := t.ClusterID(ctx)
	if err != nil {
		return last
	}
	return ledger.Cluster{ID: id, Brokers: t.Brokers}
}

func (t Today) sharesAddress(c ledger.Cluster) bool {
	return slices.ContainsFunc(t.Brokers, func(address string) bool { return slices.Contains(c.Brokers, address) })
}

// difference says in what a table's earlier settings differ from those of now, and names today's values. The topic, the
// key and the id are stored as one hash, so it cannot tell them apart.
func (t Today) difference(table string, earlier, now Settings) string {
	var parts []string
	add := func(what, value string) {
		if value != "" {
			what += " (now " + value + ")"
		}
		parts = append(parts, what)
	}
	switch brokers := strings.Join(t.Brokers, ","); {
	case !ledger.Differ(earlier.Cluster, now.Cluster):
	case now.Cluster == ledger.Stdout:
		add("another sink", "stdout")
	case earlier.Cluster == ledger.Stdout:
		add("the stdout sink", brokers)
	case brokers == "":
		add("another cluster", "")
	default:
		add("another cluster than "+brokers, "")
	}
	if ledger.Differ(earlier.Place, now.Place) {
		place := ""
		if t.Place != nil {
			place = t.Place(table)
		}
		add("another topic, key or id", place)
	}
	if ledger.Differ(earlier.IDAt, now.IDAt) {
		add("another location of the id", now.IDAt)
	}
	if len(parts) == 0 {
		return "another format"
	}
	return strings.Join(parts, " and ")
}

// todaysSettings is a Today whose cluster is known. It is not safe for concurrent use.
type todaysSettings struct {
	Today
	cluster  ledger.Cluster
	versions versions.Cache[tableVersion]
}

// isOn reports whether today's cluster is known to be last. One that cannot be asked is only taken for it.
func (s *todaysSettings) isOn(last ledger.Cluster) bool {
	return s.sharesAddress(last) || (last.ID != "" && s.cluster.ID == last.ID && s.sharesAddress(s.cluster))
}

type tableVersion struct {
	name     string
	settings Settings     // without the cluster
	recorded bool         // for a Recorder: the ledger has been compared with it
	places   *tablePlaces // for a Proof: caches placesOf
}

// version returns the settings of one version of a table. It allocates only the first time.
func (s *todaysSettings) version(t *source.Table) *tableVersion {
	return s.versions.Of(t, func(t *source.Table) tableVersion {
		v := tableVersion{name: t.String()}
		if s.Settings != nil {
			v.settings = s.Settings(t)
		}
		return v
	})
}

// of returns a table's name and today's settings for it.
func (s *todaysSettings) of(t *source.Table) (name string, _ Settings) {
	v := s.version(t)
	settings := v.settings
	if settings.Known() {
		settings.Cluster = s.cluster.ID
	}
	return v.name, settings
}

// CompareWith lets the proof tell the rows that were published with today's settings from the others.
func (p *Proof) CompareWith(ctx context.Context, today Today) {
	p.today = todaysSettings{Today: today}
	if last := p.state.ledger.Cluster; last.ID != "" {
		p.today.cluster = today.cluster(ctx, last)
	}
}

// HasOtherSettings reports whether the connector has last run with other settings for a table than today's.
func (p *Proof) HasOtherSettings(t *source.Table) bool {
	name, today := p.today.of(t)
	record := p.state.ledger.Tables[name]
	return record != nil && record.Current(today).Disagree(today)
}

// A Mismatch describes how today's settings differ from those with which the connector has last run. It is the zero
// value if they do not.
type Mismatch struct {
	Found      string // a clause that names the table and the difference
	OtherPlace bool   // more than the format differs
	Outdated   bool   // today's settings are those of an earlier period
}

// OtherSettings explains HasOtherSettings.
func (p *Proof) OtherSettings(t *source.Table) Mismatch {
	if !p.HasOtherSettings(t) {
		return Mismatch{}
	}
	name, today := p.today.of(t)
	record := p.state.ledger.Tables[name]
	last := record.Current(today)
	hadTodaysSettings := func(period ledger.Period) bool { return period.Settings.Known() && !period.Settings.Disagree(today) }
	return Mismatch{
		Found:      lastRunWith(name, p.today.difference(name, last, today)),
		OtherPlace: last.OtherPlace(today),
		Outdated:   slices.ContainsFunc(record.Periods, hadTodaysSettings),
	}
}

func lastRunWith(table, difference string) string {
	return "the connector has last published " + table + " with " + difference
}

// Move is Mismatch.Found for the first of the tables to which today's settings give another place, or "" if there is none.
func (s *State) Move(ctx context.Context, today Today, tables []*source.Table) string {
	p := &Proof{state: s}
	p.CompareWith(ctx, today)
	for _, t := range tables {
		if mismatch := p.OtherSettings(t); mismatch.OtherPlace {
			return mismatch.Found
		}
	}
	return ""
}

// provenance says how a row was published, compared with today. It is the rule by which every command decides what
// Kafka can show: a row is held against Kafka only if it was published with today's settings.
type provenance struct {
	// elsewhere means that it went to another cluster or topic, or with another key or id. That it has no record here
	// shows nothing, and the checkpoint decides.
	elsewhere bool
	// otherValue means that it had another format or payload type, and foreign that another program may have published
	// it. Either way, a record with its id and key counts as its own.
	otherValue, foreign bool
	otherProgram        bool // it was foreign until a recovery has found its record

	unrecorded bool // its settings are unknown, so it is held against Kafka
	listed     bool // a period lists it, so the connector has read it

	altered source.Membership // whether the connector has noticed an update of a published column
}

// clockAllowance is how much later than the takeover another program's last record may be stamped.
const clockAllowance = time.Minute

// provenanceOf returns a row's provenance. recordAt is the timestamp of a record with its id and key, or zero. In a table
// with too many rows to list, and with neither integer ids nor creation times, only that can place it in a period.
//
// Say that the rows 1 to 30 went to topic A, and 31 to 40 to topic B. The ledger has a period of A with the rows 1 to
// 30, and B as its settings. If today's topic is B, row 7 is elsewhere and row 35 is not. If it is A again, there is a
// second period with the rows 1 to 40, and the reverse holds.
func (p *Proof) provenanceOf(t *source.Table, id []byte, created, recordAt time.Time) (v provenance) {
	if t == nil {
		return v
	}
	name, today := p.today.of(t)
	record := p.state.ledger.Tables[name]
	if !p.today.UpdatesIntended {
		v.altered = p.state.ledger.LookupAltered(name, id, created)
	}
	if record == nil {
		return v
	}
	current := record.Current(today)
	if current.Disagree(today) && !p.today.Adopted { // a command with the wrong settings must not excuse every row
		return v
	}
	contains := func(period *ledger.Period) source.Membership {
		if period.Rows.Unbounded() && (recordAt.IsZero() || recordAt.After(period.Until)) {
			return source.NotMember
		}
		return period.Contains(id, created)
	}

	for _, e := range record.Exclusions {
		if e.Kind == ledger.Unverified && contains(&ledger.Period{Rows: e.Rows, Until: e.At.Add(clockAllowance)}) != source.NotMember {
			v.foreign = true
		}
	}

	v.unrecorded = !current.Known()
	var own Settings // those of the first period that has the row
	for i := range record.Periods {
		period := &record.Periods[i]
		v.unrecorded = v.unrecorded || (!period.Settings.Known() && period.Contains(id, created) != source.NotMember)
		membership := contains(period)
		if membership == source.NotMember && !v.foreign { // another program's rows precede every period
			continue
		}
		v.listed = v.listed || membership == source.Member
		v.otherProgram = v.otherProgram || period.Settings.Format == ledger.Other
		v.otherValue = v.otherValue || period.Settings.OtherPayload(today) // converting the column back restores no text
		if !own.Known() {
			own = period.Settings
		}
	}
	if !own.Known() {
		own = record.Settings // those of a recovery, if it was the last to publish
	}
	v.elsewhere = own.OtherPlace(today)
	// Converting to jsonb does restore the text that jsonb had.
	restored := own.Payload == "jsonb" && today.Payload == "jsonb"
	converted := (v.otherValue || current.OtherPayload(today)) && !restored
	v.otherValue = converted || v.otherProgram || own.OtherValue(today)
	return v
}

// OtherSettingsFix says what to do about Proof.OtherSettings.
const OtherSettingsFix = "Run the command with the connector's environment. If you have changed a setting or a column, apply the fixes of `outboxd check` and restart the connector first."
