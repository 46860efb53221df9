package ledger

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/outboxd/outboxd/source"
)

// Settings identifies how a table's rows become records. The zero value is unknown. The JSON form is stored.
type Settings struct {
	Cluster string `json:"cluster,omitempty"` // Kafka's cluster id, Stdout, or "" if it is unknown
	Place   string `json:"place,omitempty"`   // a hash of what decides a record's topic, key and id
	IDAt    string `json:"id_at,omitempty"`   // where a record has that id, or "" if that does not matter
	Format  string `json:"format,omitempty"`  // a hash of what decides its value
	Payload string `json:"payload,omitempty"` // the payload column's type, which changes without a restart

	// TopicBy and KeyBy say what the default topic and key are made of: ByColumn or ByFallback. Each is "" if a setting
	// decides that, or if it is unknown. They end no period, because Place changes with them.
	TopicBy string `json:"topic_by,omitempty"`
	KeyBy   string `json:"key_by,omitempty"`
}

// The values of Settings.TopicBy and Settings.KeyBy.
const (
	ByColumn   = "column"   // the aggregate type or the aggregate id
	ByFallback = "fallback" // the table's name or the event id, because the table has no such column
)

// Other is the value of a field of Settings that differs from every real one.
const Other = "other"

// Stdout is the cluster of the events that are only printed. No id of Kafka's has a colon.
const Stdout = "sink:stdout"

// Known reports whether the settings were recorded.
func (s Settings) Known() bool { return s.Place != "" }

// OtherPlace reports whether the records of the two settings are known to be in different places.
func (s Settings) OtherPlace(o Settings) bool {
	return Differ(s.Cluster, o.Cluster) || Differ(s.Place, o.Place) || Differ(s.IDAt, o.IDAt)
}

// SamePlace reports whether both settings are known, and have the same place.
func (s Settings) SamePlace(o Settings) bool {
	return s.Known() && o.Known() && s.Place != Other && !s.OtherPlace(o)
}

// OtherValue reports whether the two settings are known to make different values of one row.
func (s Settings) OtherValue(o Settings) bool {
	return Differ(s.Format, o.Format) || s.OtherPayload(o)
}

// OtherPayload reports whether the payload's types are known to differ.
func (s Settings) OtherPayload(o Settings) bool { return Differ(s.Payload, o.Payload) }

// Differ reports whether a change from s to o ends a Period.
func (s Settings) Differ(o Settings) bool { return s.OtherPlace(o) || s.OtherValue(o) }

// Disagree is Differ for what an operator configures, which excludes the payload's type.
func (s Settings) Disagree(o Settings) bool { return s.OtherPlace(o) || Differ(s.Format, o.Format) }

// Differ reports whether two values of a field of Settings are both known, and differ.
func Differ(a, b string) bool { return a != b && a != "" && b != "" }

// Cluster is the Kafka cluster that the connector last published to. The JSON form is stored.
type Cluster struct {
	ID      string   `json:"id,omitempty"`
	Brokers []string `json:"brokers,omitempty"` // as they were configured
}

// A Period is a time in which a table was published with some earlier settings. The JSON form is stored.
type Period struct {
	Settings Settings `json:"settings,omitzero"`
	// Rows has every row that was published until the period ended, so it includes those of earlier periods. A row that
	// it lists was certainly read, and one that is only within its bounds may have been published later.
	Rows source.RowSet `json:"rows"`
	// Until is the latest timestamp of the period's records. It may be zero if Rows is bounded.
	Until time.Time `json:"until,omitzero"`

	shared bool // every table has it as its first period; see sharePeriods
}

// Key identifies a period of a table. It is stored when the period is given up, so it must not change. It omits what
// may change later: a cluster that was unknown, and a list of rows that has bounds.
func (p *Period) Key(table string) string {
	if p.shared {
		table = ""
	}
	var maxID, listed int64
	if p.Rows.MaxID != nil {
		maxID = *p.Rows.MaxID
	}
	if !HasBound(&p.Rows) {
		listed = p.Rows.IDs.Len()
	}
	return Hash(table, p.Settings.Place, p.Settings.IDAt, p.Until.UnixMicro(), maxID, p.Rows.MaxCreated.UnixMicro(), listed)
}

// Hash returns a short name for some values.
func Hash(values ...any) string {
	sum := sha256.Sum256(fmt.Appendln(nil, values...))
	return hex.EncodeToString(sum[:6])
}

// mayAddRowsTo reports whether any row may have been published in p, given the period before it.
func (p *Period) mayAddRowsTo(previous *Period) bool {
	rows, earlier := &p.Rows, &previous.Rows
	switch {
	case rows.Empty():
		return false
	case rows.MaxCreated.After(earlier.MaxCreated):
		return true
	case !rows.Partial && !earlier.Partial:
		all := rows.Union(*earlier)
		return all.IDs.Len() > earlier.IDs.Len()
	}
	// A row that is committed late moves no bound, but it does move the time.
	return !p.Until.Equal(previous.Until) || !reflect.DeepEqual(rows.MaxID, earlier.MaxID)
}

// HasRowsIn reports whether any row may have been published with the settings of the period with the given index. The
// rows of unknown settings count towards the first known ones.
func (t *Table) HasRowsIn(index int) bool {
	for _, previous := range slices.Backward(t.Periods[:index]) {
		if previous.Settings.Known() {
			return t.Periods[index].mayAddRowsTo(&previous)
		}
	}
	return !t.Periods[index].Rows.Empty() || t.anyUnverified()
}

func (t *Table) anyUnverified() bool {
	return slices.ContainsFunc(t.Exclusions, func(e Exclusion) bool { return e.Kind == Unverified })
}

// Contains is source.RowSet.Contains, except that a row which is newer than all of a set is not in it, even if its id is
// listed: it may have reused that id. created is as for Ledger.Lookup.
func Contains(rows *source.RowSet, id []byte, created time.Time) source.Membership {
	if !rows.MaxCreated.IsZero() && created.After(rows.MaxCreated) {
		return source.NotMember
	}
	return rows.Contains(id, created)
}

// Contains reports whether a row belongs to the period or to an earlier one.
func (p *Period) Contains(id []byte, created time.Time) source.Membership {
	return Contains(&p.Rows, id, created)
}

// Current returns the connector's settings, as a process with today's settings must see them. A recovery may have been
// given the wrong ones, and the connector may go on with its earlier ones.
func (t *Table) Current(today Settings) Settings {
	if before := t.BeforeRecovery; before.Known() && !before.Disagree(today) {
		before.Payload = t.Settings.Payload
		return before
	}
	return t.Settings
}

// maxPeriods limits a table's periods.
const maxPeriods = 4

// Change ends the period of the table's settings, and goes on with next. rows and until are as in Period.
func (t *Table) Change(next Settings, rows source.RowSet, until time.Time) {
	p := Period{Settings: t.Settings, Rows: rows, Until: until}
	hasItsPlace := func(earlier Period) bool { return earlier.Settings.SamePlace(p.Settings) }
	if p.Settings.OtherPlace(next) && !slices.ContainsFunc(t.Periods, hasItsPlace) {
		t.addPeriod(p) // even without rows, it shows if the connector comes back
	} else {
		t.EndPeriod(p)
	}
	t.Settings = next
}

// EndPeriod adds a period, unless nothing was published in it. The Unverified rows precede every period.
func (t *Table) EndPeriod(p Period) {
	if p.Rows.Empty() && (!t.anyUnverified() || !p.Settings.Known()) {
		return
	}
	// Without bounds, unknown settings would apply to every future row too.
	if p.Settings == (Settings{}) && p.Rows.Unbounded() {
		return
	}
	t.addPeriod(p)
}

func (t *Table) addPeriod(p Period) {
	t.Periods = append(t.Periods, p)
	if len(t.Periods) > maxPeriods {
		t.mergeTwoPeriods()
	}
}

// mergeTwoPeriods replaces two periods by one with the rows of both, and with the settings that they share. It takes the
// oldest that have the same place, because the rows of the others then count as published elsewhere.
func (t *Table) mergeTwoPeriods() {
	i := 0
	for i < len(t.Periods)-1 && t.Periods[i].Settings.OtherPlace(t.Periods[i+1].Settings) {
		i++
	}
	if i == len(t.Periods)-1 {
		i = 0
	}
	if first, second := t.Periods[i], &t.Periods[i+1]; i > 0 || t.HasRowsIn(0) {
		second.Rows = second.Rows.Union(first.Rows)
		if first.Settings.OtherPlace(second.Settings) {
			second.Settings.Place = Other
		}
		if first.Settings.OtherValue(second.Settings) {
			second.Settings.Payload = Other
		}
	}
	t.Periods = slices.Delete(t.Periods, i, i+1)
}

// SetCluster records the cluster, and gives its id to the settings that were recorded without one.
func (l *Ledger) SetCluster(c Cluster) {
	l.Cluster = c
	fill := func(s *Settings) {
		if s.Known() && s.Cluster == "" {
			s.Cluster = c.ID
		}
	}
	for _, t := range l.Tables {
		fill(&t.Settings)
		for i := range t.Periods {
			fill(&t.Periods[i].Settings)
		}
	}
}

// shrinkPeriods takes one step to save room in each table, and reports whether there was any.
func (l *Ledger) shrinkPeriods() (shrunk bool) {
	for _, t := range l.Tables {
		switch {
		case len(t.Periods) == 0:
			continue
		case len(t.Periods) > 1:
			t.mergeTwoPeriods()
		case !t.Periods[0].Rows.IDs.IsZero():
			t.Periods[0].Rows = BoundsOf(&t.Periods[0].Rows)
		case !t.Periods[0].Settings.OtherPlace(t.Settings): // its rows may then look altered, which loses nothing
			t.Periods = nil
		default:
			continue
		}
		shrunk = true
	}
	return shrunk || l.sharePeriods()
}

// sharePeriods replaces the periods of all tables by one, which is stored only once. They cannot simply be dropped, or
// purging would take their rows for expired. It reports whether that has changed anything.
func (l *Ledger) sharePeriods() (changed bool) {
	shared := Period{Settings: Settings{Place: Other}, shared: true}
	for _, t := range l.Tables {
		for _, p := range t.Periods {
			changed = changed || !p.shared
			if !p.Rows.Empty() { // the tables' ids have nothing in common
				shared.Rows = shared.Rows.Union(source.RowSet{Partial: true, MaxCreated: p.Rows.MaxCreated})
			}
			if p.Until.After(shared.Until) {
				shared.Until = p.Until
			}
		}
	}
	if changed {
		for _, t := range l.Tables {
			t.Periods = []Period{shared}
		}
	}
	return changed
}
