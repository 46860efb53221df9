package tally

import "time"

// minYouth is the shortest period in which rows are taken to be too young for a purge.
const minYouth = time.Minute

// ages tells the rows of a span that no purge can have reached from the others.
type ages struct {
	young                   int64
	lowestYoung, highestOld int64 // keys
}

// SetPurgeCutoff states that purging has deleted no row that was created after cutoff. Call it before adding rows.
func (c *Census) SetPurgeCutoff(cutoff time.Time) { c.cutoff = cutoff }

// noteAge counts a row of a span. Ages are relative to the newest row that was read, so that no time zone is involved.
// Only the later half of the time since the cutoff counts as young, because ids and times agree only roughly.
func (t *tableCensus) noteAge(g *group, r row, s Standing, cutoff time.Time) {
	youth := (t.lastCommit - cutoff.UnixMicro()) / 2
	dated := r.created != 0 && !t.layout.unix && youth >= minYouth.Microseconds()
	if !dated || s != Ordinary || r.created <= t.newest-youth {
		g.highestOld = max(g.highestOld, r.key)
		return
	}
	if g.young == 0 || r.key < g.lowestYoung {
		g.lowestYoung = r.key
	}
	g.young++
}

// DeletedEarly reports whether a row that was read is gone although it was created after the purge cutoff: the newest
// row, or one that follows a young row.
func (c *Census) DeletedEarly(name string) bool {
	summary := c.Summary(name)
	if c.cutoff.IsZero() || summary.Intact {
		return false
	}
	if summary.NewestDeleted.After(c.cutoff.Add(minYouth)) {
		read := c.tally.tables[c.tally.find(name)]
		created := read.newest
		if read.integer {
			created = read.witness.Created
		}
		if created > parseCreated([]byte(c.cutoff.UTC().Format(time.DateTime)), false) { // otherwise it was backdated
			return true
		}
	}
	t := c.tables[name]
	if t == nil {
		return false
	}
	followsYoung := false
	for i := range t.groups {
		g := &t.groups[i]
		holeAmongYoung := g.want.exact && g.young > 0 && g.young < g.want.high-max(g.highestOld, g.lowestYoung-1)
		if holeAmongYoung || (followsYoung && g.count < g.want.count) {
			return true
		}
		followsYoung = followsYoung || g.young > 0
	}
	return false
}
