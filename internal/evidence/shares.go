package evidence

import (
	"github.com/outboxd/outboxd/internal/evidence/internal/tally"
	"github.com/outboxd/outboxd/source/database"
)

// A Share says where some rows lie among all that were committed in a period.
type Share = tally.Share

// A Locator estimates from the tally when some rows were published. It serves where their creation times mislead, as
// those of a snapshot do.
type Locator struct {
	census *tally.Census
	keys   map[string]*database.KeyRangeSet // by table
}

// NewLocator returns a Locator without rows.
func (a *Audit) NewLocator() *Locator {
	return &Locator{census: a.census, keys: map[string]*database.KeyRangeSet{}}
}

// Add adds a row that the audit has given its traits.
func (l *Locator) Add(row Row) {
	if l.keys[row.Table] == nil {
		l.keys[row.Table] = &database.KeyRangeSet{}
	}
	key, _ := l.census.Key(row.Table, row.ID, row.Traits)
	l.keys[row.Table].Add(key)
}

// Shares returns those of the rows. It reports false if the tally says nothing about some of them.
func (l *Locator) Shares() (shares []Share, ok bool) {
	for table, keys := range l.keys {
		for _, r := range keys.Ranges() {
			share, ok := l.census.ShareOf(table, r.First, r.Last)
			if !ok {
				return nil, false
			}
			shares = append(shares, share)
		}
	}
	return shares, true
}
