package evidence

import (
	"maps"
	"slices"
	"time"

	"github.com/outboxd/outboxd/internal/evidence/internal/ends"
	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/source"
)

// A topicBreak says that a topic has gone back behind an offset that it had acknowledged. Nothing shows which events it
// has lost, so any row that was read until then may be the last copy of its event. The JSON form is stored.
//
// The engine stores a break in the checkpoint. Purging has no lease, and stores it in the loss note. Both have the same
// key if they are about the same ends, so that one loss has one name.
type topicBreak struct {
	Topic  string    `json:"topic,omitempty"` // "" stands for every topic; see offsets.add
	Series uint32    `json:"series"`          // of the ends that the topic has fallen short of
	At     time.Time `json:"at"`              // when that was noticed

	Cluster string                `json:"cluster,omitempty"`
	Tables  map[string]brokenRows `json:"tables,omitempty"` // "" stands for every table

	// Short has the partitions that were seen to be below their ends. A consent covers no other loss.
	Short shortPartitions `json:"short,omitempty"`
	// Others has the ends that the other partitions had then. Only the checkpoint stores them; see offsets.seriesOf.
	Others  []int64 `json:"others,omitempty"`
	GivenUp bool    `json:"given_up,omitempty"`
}

// A shortPartition has lost the offsets from Watermark to just before End.
type shortPartition struct {
	End       int64 `json:"end"`
	Watermark int64 `json:"watermark"`
}

type shortPartitions map[int32]shortPartition

// covers reports whether s has every offset that other has lost.
func (s shortPartitions) covers(other shortPartitions) bool {
	for partition, lost := range other {
		if known := s[partition]; lost.End > known.End || lost.Watermark < known.Watermark {
			return false
		}
	}
	return true
}

// brokenRows describes the rows that had been read from a table when a topic broke.
type brokenRows struct {
	source.RowSet        // has only bounds
	Place         string `json:"place,omitempty"` // as in Settings, or "" if it is unknown
}

// maxBrokenTables is how many tables have bounds of their own in a break. It is a judgement that keeps a break to about
// 2 KiB, because the checkpoint has it.
const maxBrokenTables = 16

// newBreak returns a break that has no short partition yet. bounds gives the rows that were read from a table.
func (s *State) newBreak(t *ends.Topic, bounds func(table string) source.RowSet) *topicBreak {
	b := &topicBreak{
		Topic: t.Name, Series: t.Series, At: time.Now().UTC().Truncate(time.Second),
		Cluster: s.ledger.Cluster.ID, Tables: map[string]brokenRows{}, Short: shortPartitions{},
	}
	for name, record := range s.ledger.Tables {
		if rows := bounds(name); !rows.Empty() {
			b.addRows(name, brokenRows{ledger.BoundsOf(&rows), record.Settings.Place})
		}
	}
	if len(b.Tables) == 0 { // the topic has had events, so the ledger or the tally does not know their rows
		b.Tables[""] = brokenRows{RowSet: source.RowSet{Partial: true}}
	}
	return b
}

// addRows widens a table's bounds. Beyond maxBrokenTables, all tables share theirs.
func (b *topicBreak) addRows(table string, rows brokenRows) {
	if _, isShared := b.Tables[""]; isShared {
		table = ""
	}
	if table == "" {
		rows.MaxID = nil // the tables' ids have nothing in common
	}
	if !ledger.IsStorable(rows.MaxCreated) {
		rows.MaxCreated = time.Time{}
	}
	if known, ok := b.Tables[table]; ok {
		rows.RowSet = known.Union(rows.RowSet)
		if known.Place != rows.Place {
			rows.Place = ""
		}
	}
	b.Tables[table] = rows

	if separate := b.Tables; len(separate) > maxBrokenTables || (table == "" && len(separate) > 1) {
		b.Tables = map[string]brokenRows{}
		for _, rows := range separate {
			b.addRows("", rows)
		}
	}
}

// absorb makes a break cover the rows of another.
func (b *topicBreak) absorb(other *topicBreak) {
	for table, rows := range other.Tables {
		b.addRows(table, rows)
	}
	if other.Cluster != b.Cluster {
		b.Cluster = ""
	}
	if other.Topic != b.Topic {
		b.Topic, b.Short, b.Others = "", nil, nil
	}
}

// addShort makes a break cover more lost offsets.
func (b *topicBreak) addShort(more shortPartitions) {
	all := shortPartitions{}
	maps.Copy(all, b.Short)
	for partition, lost := range more {
		if known, ok := all[partition]; ok {
			lost = shortPartition{End: max(lost.End, known.End), Watermark: min(lost.Watermark, known.Watermark)}
		}
		all[partition] = lost
	}
	b.Short = all
}

func (b *topicBreak) clone() *topicBreak {
	c := *b
	c.Tables, c.Short, c.Others = map[string]brokenRows{}, maps.Clone(b.Short), slices.Clone(b.Others)
	maps.Copy(c.Tables, b.Tables)
	return &c
}

func (b *topicBreak) key() string { return ledger.Hash(b.Topic, b.Series) }

// isSame reports whether two breaks have the same key.
func (b *topicBreak) isSame(other *topicBreak) bool {
	return b.Topic == other.Topic && b.Series == other.Series
}

func (b *topicBreak) rowsOf(table string) (_ brokenRows, ok bool) {
	if rows, ok := b.Tables[table]; ok {
		return rows, true
	}
	rows, ok := b.Tables[""]
	return rows, ok
}

// has reports whether the topic may have lost a row's record. The row was published with the settings then, and its
// Location is that of the settings now.
func (b *topicBreak) has(row Row, then, now Settings) bool {
	rows, ok := b.rowsOf(row.Table)
	if !ok || ledger.Contains(&rows.RowSet, row.ID, row.Created) == source.NotMember {
		return false
	}
	if then.OtherPlace(Settings{Cluster: b.Cluster, Place: rows.Place}) { // it is kept as a row of that place
		return false
	}
	topicIsUnknown := row.Location.Topic == "" || ledger.Differ(now.Place, rows.Place)
	return topicIsUnknown || b.Topic == "" || b.Topic == row.Location.Topic
}

// openBreaks returns the breaks that nobody has given up or recovered. The note may repeat one of the checkpoint.
func (s *State) openBreaks(l *Losses) (open []*topicBreak) {
	for _, b := range s.offsets.breaks {
		if !l.excuses(b) {
			open = append(open, b)
		}
	}
	for _, b := range l.stored.Breaks {
		if !b.GivenUp {
			open = append(open, b)
		}
	}
	return open
}

// HasOpenBreak reports whether a topic has lost records, and nobody has recovered or given up their events.
func (s *State) HasOpenBreak(l *Losses) bool { return len(s.openBreaks(l)) > 0 }

// LastBreak returns a value that changes whenever the engine notices a break.
func (p *Proof) LastBreak() string {
	if breaks := p.state.offsets.breaks; len(breaks) > 0 {
		return breaks[len(breaks)-1].key()
	}
	return ""
}

// breakOf returns a row's open break, or else a given-up one whose bounds have it, or else nil.
func (p *Proof) breakOf(l *Losses, t *source.Table, row Row) *topicBreak {
	if t == nil || len(p.state.offsets.breaks)+len(l.stored.Breaks) == 0 {
		return nil
	}
	places := p.placesOf(t)
	then := places.now
	if own, _ := places.find(row.ID, row.Created); own != nil {
		then = own.Settings
	}
	for _, b := range p.state.offsets.breaks {
		if b.has(row, then, places.now) && !l.excuses(b) {
			return b
		}
	}
	var givenUp *topicBreak
	for _, b := range l.stored.Breaks {
		if !b.has(row, then, places.now) {
			continue
		}
		if !b.GivenUp {
			return b
		}
		if rows, _ := b.rowsOf(row.Table); !rows.Unbounded() {
			givenUp = b
		}
	}
	return givenUp
}

// consentTo returns the given-up break with the same key as b, or nil.
func (l *Losses) consentTo(b *topicBreak) *topicBreak {
	for _, other := range l.stored.Breaks {
		if other.GivenUp && other.isSame(b) {
			return other
		}
	}
	return nil
}

// excuses reports whether an operator has given a break up. A consent covers only the offsets that were lost by then:
//
//  1. Partition 0 has gone back from 100 to 90, and an operator gives that up. The engine has not written there since.
//  2. Its next write to partition 0, at offset 90, raises no alarm.
//  3. One at offset 80 would, and so would one below the end of partition 1. Both have the key of the first loss.
func (l *Losses) excuses(b *topicBreak) bool {
	consent := l.consentTo(b)
	return consent != nil && consent.Short.covers(b.Short)
}

// nameOf returns what a break adds to the name of its Offer. That changes with each consent, so that a name in a
// scheduled job does not give up the second loss in the example of excuses.
func (l *Losses) nameOf(b *topicBreak) string {
	if consent := l.consentTo(b); consent != nil {
		return ledger.Hash(b.key(), consent.Short)
	}
	return b.key()
}

// addBreak adds an open break, and reports whether that has changed the note.
func (l *Losses) addBreak(b *topicBreak) (changed bool) {
	if l.excuses(b) {
		return false
	}
	at := slices.IndexFunc(l.stored.Breaks, func(other *topicBreak) bool { return !other.GivenUp && other.isSame(b) })
	if at < 0 {
		l.stored.Breaks = append(l.stored.Breaks, b)
		return true
	}
	known := l.stored.Breaks[at]
	if known.Short.covers(b.Short) {
		return false
	}
	known.addShort(b.Short)
	known.absorb(b)
	return true
}

// giveUpBreak stores the consent to a break. It replaces the note's other entries with that key.
func (l *Losses) giveUpBreak(b *topicBreak) {
	consent := b.clone()
	l.stored.Breaks = slices.DeleteFunc(l.stored.Breaks, func(other *topicBreak) bool {
		if !other.isSame(b) {
			return false
		}
		consent.absorb(other)
		consent.addShort(other.Short)
		return true
	})
	consent.GivenUp, consent.Others = true, nil
	l.stored.Breaks = append(l.stored.Breaks, consent)
}

// KnownPartitions returns how many partitions a topic is known to have had, which is as many as it has acknowledged events
// for, or 0.
func (s *State) KnownPartitions(topic string) (n int32) {
	if t := s.offsets.ends.Topic(topic); t != nil {
		n = int32(len(t.Ends))
	}
	if b := s.offsets.breakIn(topic); b != nil {
		for partition := range b.Short {
			n = max(n, partition+1)
		}
	}
	return n
}
