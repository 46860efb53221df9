package evidence

import (
	"slices"
	"strconv"
	"time"

	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/source"
)

// An earlierPlace is a period in which a table went to another cluster or topic than now, or with another key or id.
//
// outboxd cannot tell a deliberate move from a wrong deploy. So purging keeps the rows of such a period unless they have
// a record here, until an operator gives the period up.
type earlierPlace struct {
	*ledger.Period
	key     string // see ledger.Period.Key; "" if the period has not ended in the ledger yet
	hasRows bool
	// lost means that the events are missing: the connector has come back from there, or they were only printed.
	lost bool
}

// earlierPlaces returns an element for each of a table's periods, and one for its current settings. It is nil for those
// that have the place of now, and the result is nil if all do.
func earlierPlaces(table string, record *ledger.Table, now Settings) []*earlierPlace {
	periods := append(slices.Clip(record.Periods), ledger.Period{Settings: record.Settings, Rows: source.RowSet{Partial: true}})
	var places []*earlierPlace
	for i := range periods {
		period := &periods[i]
		if !period.Settings.Known() || !period.Settings.OtherPlace(now) {
			continue
		}
		place := &earlierPlace{Period: period, hasRows: true}
		place.lost = period.Settings.Cluster == ledger.Stdout || isDetour(periods, i, now)
		if i < len(record.Periods) {
			place.key, place.hasRows = period.Key(table), record.HasRowsIn(i)
		}
		if places == nil {
			places = make([]*earlierPlace, len(periods))
		}
		places[i] = place
	}
	return places
}

// isDetour reports whether the connector has left the place of a period for good, and has returned to one that it had
// before. That is true of B after A, B, A, and still after A, B, A, C.
func isDetour(periods []ledger.Period, index int, now Settings) bool {
	own, following := periods[index].Settings, periods[index+1:]
	for len(following) > 0 && following[0].Settings.SamePlace(own) { // only the format has changed
		following = following[1:]
	}
	isUsedLater := func(p ledger.Period) bool {
		return now.SamePlace(p.Settings) || slices.ContainsFunc(following, func(f ledger.Period) bool { return f.Settings.SamePlace(p.Settings) })
	}
	return !isUsedLater(periods[index]) && slices.ContainsFunc(periods[:index], isUsedLater)
}

// tablePlaces is the result of earlierPlaces for a table.
type tablePlaces struct {
	name   string
	record *ledger.Table
	now    Settings
	places []*earlierPlace
}

// placesOf returns a table's earlier places. A command with the wrong settings gets those of the connector.
func (p *Proof) placesOf(t *source.Table) *tablePlaces {
	v := p.today.version(t)
	if v.places == nil {
		name, now := p.today.of(t)
		record := p.state.ledger.Tables[name]
		v.places = &tablePlaces{name: name, record: record}
		if record != nil {
			if current := record.Current(now); !now.Known() || (current.Disagree(now) && !p.today.Adopted) {
				now = current
			}
			v.places.now, v.places.places = now, earlierPlaces(name, record, now)
		}
	}
	return v.places
}

// find returns the earlier place to which a row was published, or nil. It may have gone to any of the later ones
// instead, because a period may know only the bounds of its rows: after "ids up to 100", row 99 can still commit.
func (t *tablePlaces) find(id []byte, created time.Time) (own *earlierPlace, later []*earlierPlace) {
	if t.places == nil {
		return nil, nil
	}
	// Unverified rows precede every period. But a recovery also records the rows that it leaves out as such, and a period
	// may have those.
	var isUnverified, isAccepted bool
	for _, e := range t.record.Exclusions {
		if e.Kind == ledger.Unverified && !e.Rows.Unbounded() && ledger.Contains(&e.Rows, id, created) != source.NotMember {
			isUnverified, isAccepted = true, e.Accepted
		}
	}
	for i := range t.record.Periods {
		period := &t.record.Periods[i]
		switch membership := period.Contains(id, created); {
		case !period.Settings.Known():
		case membership == source.MaybeMember:
			return t.places[i], t.places[i+1:]
		case membership == source.Member, isUnverified && !isAccepted:
			return t.places[i], nil
		}
	}
	if first := slices.IndexFunc(t.record.Periods, func(p ledger.Period) bool { return p.Settings.Known() }); isUnverified && first >= 0 {
		return t.places[first], nil
	}
	return t.places[len(t.record.Periods)], nil
}

// Location is where a row's record belongs under today's settings.
type Location struct {
	Topic     string // "" if it is unknown
	Partition int32  // -1 if the row has no key, or its topic does not exist
	// Committed is the latest time at which the row can have been committed, according to its record. It is zero if the
	// row has no record, or only a replay.
	Committed time.Time
}

// isCopied reports whether a row's record must have been copied from this place.
//
// A row that is only within the period's bounds may have committed after it, and so have been published here. The
// record's time rules that out. If the period's end is unknown, only Assumption can.
func (e *earlierPlace) isCopied(row Row) bool {
	switch {
	case row.Location.Committed.IsZero():
		return false
	case e.key == "", e.Contains(row.ID, row.Created) == source.Member: // "": nothing was published here yet
		return true
	case !e.Until.IsZero():
		return row.Location.Committed.Before(e.Until.Truncate(time.Millisecond)) // as Kafka's timestamps are
	}
	return !row.Created.IsZero() && row.Created.Add(time.Hour).Before(e.Rows.MaxCreated)
}

// copyEnds says how far the partitions reach that were copied from an earlier place, as by a mirror. Each value has the
// bounds of the rows whose records were copied. The JSON form is stored.
//
// Say that the rows 1 to 100 went to another cluster, and that this one has 41 to 80. The copy may have begun late, so
// the rows up to 40 prove nothing. But it lacks its end, and 81 to 100 are missing.
type copyEnds map[string]copyEnd

type copyEnd struct {
	IDs     map[string]int64 `json:"ids,omitempty"` // by table, because each has its own
	Created time.Time        `json:"created,omitzero"`
}

func (e *earlierPlace) copyKey(at Location) string {
	s := e.Settings
	return s.Cluster + " " + s.Place + " " + s.IDAt + " " + at.Topic + " " + strconv.Itoa(int(at.Partition))
}

// add notes a row that has a record, and reports whether that has moved an end.
func (c copyEnds) add(places *tablePlaces, row Row) bool {
	place, _ := places.find(row.ID, row.Created)
	if place == nil || !place.isCopied(row) {
		return false
	}
	key := place.copyKey(row.Location)
	end, changed := c[key], false
	last, hasID := end.IDs[row.Table]
	if n, ok := integerID(row.ID); ok && (!hasID || n > last) {
		if end.IDs == nil {
			end.IDs = map[string]int64{}
		}
		end.IDs[row.Table], changed = n, true
	}
	if row.Created.After(end.Created) && ledger.IsStorable(row.Created) {
		end.Created, changed = row.Created.UTC(), true
	}
	if changed {
		c[key] = end
	}
	return changed
}

// followsCopy reports whether a row's partition is a copy that ends before the row.
func followsCopy(place *earlierPlace, row Row, known ...copyEnds) bool {
	n, isInteger := integerID(row.ID)
	var hasTime, hasID, isOlder, hasLowerID bool
	for _, ends := range known {
		end := ends[place.copyKey(row.Location)]
		if !end.Created.IsZero() {
			hasTime, isOlder = true, isOlder || !row.Created.After(end.Created)
		}
		if last, ok := end.IDs[row.Table]; ok && isInteger {
			hasID, hasLowerID = true, hasLowerID || n <= last
		}
	}
	return (hasTime && !isOlder) || (hasID && !hasLowerID) // ids may come from pools, and times may be equal
}
