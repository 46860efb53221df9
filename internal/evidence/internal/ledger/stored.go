package ledger

import (
	"encoding/json"
	"maps"
	"slices"
	"time"
)

// Parse refuses a ledger with an unknown field. So that a rollback works, whatever was added to the format later is
// stored as an exclusion. The two texts are stored and compared, so they must not change.
const (
	// alteredReason marks the Unverified exclusion with a table's altered rows. A reader that does not know it keeps
	// those rows too.
	alteredReason = "a published column was updated"
	// settingsKind is the kind of an exclusion without rows, which every release ignores and saves again. Its reason is
	// a settingsNote. The first table has it for all, because there may be thousands of tenants with the same settings.
	settingsKind Kind = "settings"
)

// settingsNote is the stored form of the cluster, and of all tables' settings and periods.
type settingsNote struct {
	Replaced time.Time            `json:"replaced,omitzero"`
	Cluster  Cluster              `json:"cluster,omitzero"`
	Usual    Settings             `json:"usual,omitzero"` // of each table that Tables does not have
	Tables   map[string]tableNote `json:"tables,omitempty"`
	Shared   *Period              `json:"shared,omitempty"` // precedes each table's own periods
}

type tableNote struct {
	Settings *Settings `json:"settings,omitempty"` // nil: the usual ones
	Periods  []Period  `json:"periods,omitempty"`

	BeforeRecovery Settings `json:"before_recovery,omitzero"`
}

// stored returns a copy of l that has everything in the fields of the stored format.
func (l *Ledger) stored() *Ledger {
	stored := &Ledger{Tables: make(map[string]*Table, len(l.Tables))}
	for name, t := range l.Tables {
		c := *t
		c.Exclusions = slices.Clip(c.Exclusions)
		if !t.Altered.Empty() {
			c.Exclusions = append(c.Exclusions, Exclusion{Kind: Unverified, At: t.legacy.alteredAt(), Reason: alteredReason, Rows: t.Altered})
		}
		stored.Tables[name] = &c
	}

	names := slices.Sorted(maps.Keys(l.Tables))
	first := slices.IndexFunc(names, func(name string) bool { return l.Tables[name].Settings.Known() || l.Tables[name].Periods != nil })
	if first < 0 && len(names) > 0 && !l.Replaced.IsZero() {
		first = 0
	}
	if first >= 0 {
		host := stored.Tables[names[first]]
		host.Exclusions = append(host.Exclusions, Exclusion{Kind: settingsKind, Reason: JSON(l.note(host.Settings))})
	}
	return stored
}

func (l *Ledger) note(usual Settings) settingsNote {
	note := settingsNote{Replaced: l.Replaced, Cluster: l.Cluster, Usual: usual, Tables: map[string]tableNote{}}
	for name, t := range l.Tables {
		own := tableNote{Periods: t.Periods, BeforeRecovery: t.BeforeRecovery}
		if len(t.Periods) > 0 && t.Periods[0].shared {
			note.Shared, own.Periods = &t.Periods[0], t.Periods[1:]
		}
		if t.Settings != usual {
			own.Settings = &t.Settings
		}
		if own.Settings != nil || len(own.Periods) > 0 || own.BeforeRecovery.Known() {
			note.Tables[name] = own
		}
	}
	return note
}

// unpack reverses stored.
func (l *Ledger) unpack() {
	var note settingsNote
	for _, t := range l.Tables {
		t.Exclusions = slices.DeleteFunc(t.Exclusions, func(e Exclusion) bool {
			switch {
			case e.Kind == settingsKind:
				_ = json.Unmarshal([]byte(e.Reason), &note) // if it is damaged, the settings are unknown
			case e.Kind == Unverified && e.Reason == alteredReason:
				t.Altered = t.Altered.Union(e.Rows)
				t.legacy.noteAltered(e)
			default:
				return false
			}
			return true
		})
	}

	l.Cluster, l.Replaced = note.Cluster, note.Replaced
	for name, t := range l.Tables {
		own := note.Tables[name]
		t.Settings, t.Periods, t.BeforeRecovery = note.Usual, own.Periods, own.BeforeRecovery
		if own.Settings != nil {
			t.Settings = *own.Settings
		}
		if note.Shared != nil {
			note.Shared.shared = true
			t.Periods = slices.Insert(t.Periods, 0, *note.Shared)
		}
	}
}
