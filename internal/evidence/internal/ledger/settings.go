package ledger

import (
	"slices"
	"time"

	"github.com/outboxd/outboxd/source"
)

// Settings identifies how a table's rows become records. The zero value is unknown. The JSON form is stored.
type Settings struct {
	Cluster string `json:"cluster,omitempty"` // Kafka's cluster id, or "" if that is unknown
	Place   string `json:"place,omitempty"`   // a hash of what decides a record's topic, key and id
	IDAt    string `json:"id_at,omitempty"`   // where a record has that id, or "" if that does not matter
	Format  string `json:"format,omitempty"`  // a hash of what decides its value
	Payload string `json:"payload,omitempty"` // the payload column's type, which changes without a restart
}

// Other is the value of a field of Settings that differs from every real one.
const Other = "other"

// Known reports whether the settings were recorded. Releases up to 0.5.0 record none.
func (s Settings) Known() bool { return s.Place != "" }

// OtherPlace reports whether the records of the two settings are known to be in different places.
func (s Settings) OtherPlace(o Settings) bool {
	return differ(s.Cluster, o.Cluster) || differ(s.Place, o.Place) || differ(s.IDAt, o.IDAt)
}

// OtherValue reports whether the two settings are known to make different values of one row.
func (s Settings) OtherValue(o Settings) bool {
	return differ(s.Format, o.Format) || s.OtherPayload(o)
}

// OtherPayload reports whether the payload's types are known to differ.
func (s Settings) OtherPayload(o Settings) bool { return differ(s.Payload, o.Payload) }

// Differ reports whether a change from s to o ends a Period.
func (s Settings) Differ(o Settings) bool { return s.OtherPlace(o) || s.OtherValue(o) }

// Disagree is Differ for what an operator configures, which excludes the payload's type.
func (s Settings) Disagree(o Settings) bool { return s.OtherPlace(o) || differ(s.Format, o.Format) }

func differ(a, b string) bool { return a != b && a != "" && b != "" }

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
	// Until is the latest timestamp of the period's records. It is used only if Rows is unbounded.
	Until time.Time `json:"until,omitzero"`
}

// Contains reports whether a row belongs to the period or to an earlier one. created is as for Ledger.Lookup.
func (p *Period) Contains(id []byte, created time.Time) source.Membership {
	if !p.Rows.MaxCreated.IsZero() && created.After(p.Rows.MaxCreated) { // it may have reused an id
		return source.NotMember
	}
	return p.Rows.Contains(id, created)
}

// Current returns the settings of the rows that no period has, as a process with today's settings must see them.
//
// A recovery may have been given the wrong settings. So if the connector goes on with its earlier ones, the rows that the
// recovery has published are held against those, and are missing.
func (t *Table) Current(today Settings) Settings {
	if before := t.BeforeRecovery; before.Known() && !before.Disagree(today) {
		before.Payload = t.Settings.Payload
		return before
	}
	return t.Settings
}

// maxPeriods limits a table's periods.
const maxPeriods = 4

// EndPeriod adds a period, unless nothing was published in it. The Unverified rows precede every period.
func (t *Table) EndPeriod(p Period) {
	anyUnverified := slices.ContainsFunc(t.Exclusions, func(e Exclusion) bool { return e.Kind == Unverified })
	if p.Rows.Empty() && (!anyUnverified || !p.Settings.Known()) {
		return
	}
	// Unknown settings only let an operator waive what a release has listed as altered. Without bounds, that would apply
	// to every future row too.
	if p.Settings == (Settings{}) && p.Rows.Unbounded() && t.Altered.Empty() {
		return
	}
	if !p.Rows.Unbounded() {
		p.Until = time.Time{}
	}
	t.Periods = append(t.Periods, p)
	if len(t.Periods) > maxPeriods {
		t.mergeOldestPeriods()
	}
}

// mergeOldestPeriods replaces the first two periods by one with the rows of both, and with the settings that they share.
func (t *Table) mergeOldestPeriods() {
	first, second := t.Periods[0], &t.Periods[1]
	second.Rows = second.Rows.Union(first.Rows)
	if first.Settings.OtherPlace(second.Settings) {
		second.Settings.Place = Other
	}
	if first.Settings.OtherValue(second.Settings) {
		second.Settings.Payload = Other
	}
	t.Periods = slices.Delete(t.Periods, 0, 1)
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

// shrinkPeriods takes one step to save room in each table, and reports whether there was any. Without its period, a row
// is held against today's settings, which may raise a false alarm but loses nothing.
func (l *Ledger) shrinkPeriods() (shrunk bool) {
	for _, t := range l.Tables {
		switch {
		case len(t.Periods) == 0:
			continue
		case len(t.Periods) > 1:
			t.mergeOldestPeriods()
		case !t.Periods[0].Rows.IDs.IsZero():
			t.Periods[0].Rows = boundsOf(&t.Periods[0].Rows)
		default:
			t.Periods = nil
		}
		shrunk = true
	}
	return shrunk
}
