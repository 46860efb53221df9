package alteration

import (
	"context"
	"errors"
	"hash/maphash"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

const (
	// At most this many rows and bytes are watched.
	maxRows  = 1000
	maxBytes = 4 << 20
	// A spot check reads at most spotRows of them, from spotTables tables. A full check is limited to fullTables.
	spotRows   = 12
	spotTables = 3
	fullTables = 25
	// fewAltered is how many altered rows of a table are taken for single cases, rather than the application's habit.
	fewAltered = 10

	// settleTime lets a commit become visible, and lets the stream deliver a new row that has an old id.
	settleTime   = 500 * time.Millisecond
	spotInterval = 15 * time.Second
	fullInterval = 5 * time.Second
	// Checks go on for watchTime after the last row. They are full ones for as long after the last altered row.
	watchTime    = time.Minute
	checkTimeout = 5 * time.Second
	// faultPause follows an error that needs an operator.
	faultPause = 10 * time.Minute
)

// Columns names the columns of a table that a Sampler uses. It ignores names that the table lacks.
type Columns struct {
	ID, Created, Payload string
	Kind                 []string // they tell one kind of event from another
	Compared             []string
}

// Sampler compares the rows that were sent last with what the tables hold now. Run must have a goroutine of its own.
//
// It watches a hash of the last 1,000 rows. An application that updates its events does so by habit, so a spot check of
// a few rows of each kind reveals it. Only then do full checks read all watched rows, so that the ledger gets the id of
// each altered one. Those that it has never read are covered by a doubt about the table; see report.
type Sampler struct {
	// Writers, if not nil, tells a row that its own transaction has changed from one that was updated later. Stop then
	// gets its table and when it was sent, in place of the watcher's warning.
	Writers func(ctx context.Context, t *source.Table, ids [][]byte) (map[string]uint32, error)
	Stop    func(table string, sentAt time.Time)

	watcher *Watcher
	reread  Reread
	columns func(*source.Table) Columns
	wake    chan struct{}

	mu         sync.Mutex
	layouts    map[[2]string]*layout // by schema and table name
	fresh      []sample              // since the last check began
	freshBytes int
	overflowed bool // some rows did not fit into fresh

	// Only Run uses these.
	watched   []sample       // oldest first
	anyMissed bool           // a row may have been altered after it was last read, or was never read
	found     map[string]int // by table, the altered rows since the last doubt
}

// sample is a row as it was sent.
type sample struct {
	layout *layout
	id     string
	hashes
	kind        uint64
	size        int
	hasPayload  bool
	insertsOnly bool // as in source.Table
	xid         uint32
	sentAt      time.Time
}

// change is what an update has done to a row.
type change uint8

const (
	rewritten change = iota + 1
	erased           // its payload was emptied
)

// hashes stand for a row's creation time and its compared columns.
type hashes struct{ created, content uint64 }

type rowKey struct{ table, id string }

func (s sample) key() rowKey { return rowKey{s.layout.name, s.id} }

// Reread is that of database.TableReader.
type Reread func(ctx context.Context, t *source.Table, ids [][]byte) ([]source.Row, error)

// NewSampler returns a Sampler that reports to watcher.
func NewSampler(watcher *Watcher, reread Reread, columns func(*source.Table) Columns) *Sampler {
	return &Sampler{
		watcher: watcher,
		reread:  reread,
		columns: columns,
		wake:    make(chan struct{}, 1),
		layouts: map[[2]string]*layout{},
		found:   map[string]int{},
	}
}

// Sent samples rows that are being published. Once a check's share is full, it does no work for a row.
func (s *Sampler) Sent(rows []source.Row) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var l *layout
	now := time.Now()
	for i := range rows {
		if len(s.fresh) == maxRows || s.freshBytes > maxBytes {
			s.overflowed = true
			return
		}
		row := &rows[i]
		if row.Tx.Loose || row.Table.Schema == "" { // it was just read from the table, or is a logical message
			continue
		}
		if l == nil || l.table != row.Table {
			l = s.layoutOf(row.Table)
		}
		sent, ok := l.describe(row)
		if !ok {
			continue
		}
		sent.xid, sent.sentAt, sent.insertsOnly = row.Tx.XID, now, row.Table.InsertsOnly
		s.fresh = append(s.fresh, sent)
		s.freshBytes += sent.size
		if len(s.fresh) == 1 {
			select {
			case s.wake <- struct{}{}:
			default:
			}
		}
	}
}

// Run checks the samples until ctx ends. It does not use the database while the connector is idle.
func (s *Sampler) Run(ctx context.Context) {
	var lastRow, lastAltered time.Time
	for {
		if len(s.watched) == 0 || time.Since(lastRow) > watchTime {
			select {
			case <-s.wake:
			case <-ctx.Done():
				return
			}
			if retry.Sleep(ctx, settleTime) != nil {
				return
			}
		}
		added, complete := s.takeFresh()
		if added {
			lastRow = time.Now()
		}

		changed, err := s.check(ctx, time.Since(lastAltered) < watchTime)
		if len(changed) > 0 && retry.Sleep(ctx, settleTime) == nil && s.report(ctx, changed) {
			lastAltered = time.Now()
		}
		if !complete || err != nil { // a row that was not sampled may take the id of one that was
			s.watched, s.anyMissed = nil, true
		}

		pause := spotInterval
		switch {
		case fault.As(err) != nil:
			pause = faultPause
		case time.Since(lastAltered) < watchTime:
			pause = fullInterval
		}
		if err != nil {
			s.watcher.Log.Debug("cannot look for updated rows", zap.Error(err))
		}
		if retry.Sleep(ctx, pause) != nil {
			return
		}
	}
}

// takeFresh moves the new samples to s.watched, where they replace those with the same id and then the oldest.
// complete means that every row since the last call was sampled.
func (s *Sampler) takeFresh() (added, complete bool) {
	s.mu.Lock()
	fresh, complete := s.fresh, !s.overflowed
	s.fresh, s.freshBytes, s.overflowed = nil, 0, false
	select {
	case <-s.wake:
	default:
	}
	s.mu.Unlock()

	s.anyMissed = s.anyMissed || !complete
	var kept []sample
	seen := map[rowKey]bool{}
	size := 0
	for _, sent := range slices.Backward(append(s.watched, fresh...)) {
		if len(kept) == maxRows || size > maxBytes {
			s.anyMissed = true
			break
		}
		if !seen[sent.key()] {
			seen[sent.key()] = true
			size += sent.size
			kept = append(kept, sent)
		}
	}
	slices.Reverse(kept)
	s.watched = kept
	return len(fresh) > 0, complete
}

// check returns the watched rows that have other values now. Unless full is set, a spot check must find one first.
func (s *Sampler) check(ctx context.Context, full bool) (map[rowKey]change, error) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	changed := map[rowKey]change{}
	mixed := mixKinds(s.watched)
	if !full {
		err := s.findChanged(ctx, mixed[:min(len(mixed), spotRows)], spotTables, changed)
		if err != nil || len(changed) == 0 {
			return changed, err
		}
	}
	return changed, s.findChanged(ctx, mixed, fullTables, changed)
}

// mixKinds returns the samples in a random order in which their kinds take turns, so that a rare kind is among the first.
func mixKinds(samples []sample) []sample {
	var turns [][]sample
	taken := map[uint64]int{}
	for _, i := range rand.Perm(len(samples)) {
		turn := taken[samples[i].kind]
		taken[samples[i].kind]++
		if turn == len(turns) {
			turns = append(turns, nil)
		}
		turns[turn] = append(turns[turn], samples[i])
	}
	return slices.Concat(turns...)
}

// findChanged reads those samples again that belong to the first few tables, and adds the changed ones to changed.
func (s *Sampler) findChanged(ctx context.Context, samples []sample, tables int, changed map[rowKey]change) error {
	ids := map[*layout][][]byte{}
	before := map[rowKey]sample{}
	for _, sent := range samples {
		if len(ids) < tables || ids[sent.layout] != nil {
			ids[sent.layout] = append(ids[sent.layout], []byte(sent.id))
			before[sent.key()] = sent
		}
	}
	for l := range ids {
		rows, err := s.reread(ctx, l.reread.table, ids[l])
		if errors.As(err, new(*database.UnindexedError)) { // `outboxd check` reports that
			continue
		}
		if err != nil {
			return err
		}
		for i := range rows {
			// A row with another creation time is a new one, whose insert the stream has yet to deliver.
			now, _ := l.reread.describe(&rows[i])
			key := rowKey{l.name, now.id}
			if sent, ok := before[key]; ok && sent.created == now.created && sent.content != now.content {
				changed[key] = rewritten
				if sent.hasPayload && !now.hasPayload {
					changed[key] = erased
				}
			}
		}
	}
	return nil
}

// report passes changed rows to the watcher, stops watching them, and reports whether there were any.
//
// If any row has escaped the checks, more than a few altered ones stand for an unknown number of others. The ledger then
// doubts all rows of their table that were read so far.
func (s *Sampler) report(ctx context.Context, changed map[rowKey]change) bool {
	s.mu.Lock()
	for _, sent := range s.fresh { // the id was inserted again
		delete(changed, sent.key())
	}
	s.mu.Unlock()

	ids := map[string][][]byte{}
	mayBeHidden := false // an update that completed its row
	for _, sent := range s.watched {
		if key := sent.key(); changed[key] != 0 {
			ids[key.table] = append(ids[key.table], []byte(key.id))
			mayBeHidden = mayBeHidden || sent.insertsOnly && changed[key] == rewritten
		}
	}
	incomplete, stops := s.findIncomplete(ctx, changed)
	s.watched = slices.DeleteFunc(s.watched, func(sent sample) bool { return changed[sent.key()] != 0 })
	for table, altered := range ids {
		s.found[table] += len(altered)
		if s.anyMissed && s.found[table] > fewAltered {
			altered = append(altered, nil)
			delete(s.found, table)
		}
		if stops {
			s.watcher.Record(table, altered)
		} else {
			s.watcher.warn(table, altered, mayBeHidden)
		}
	}
	if stops {
		s.Stop(incomplete.layout.name, incomplete.sentAt)
	}
	return len(ids) > 0
}

// findIncomplete returns the last of the changed rows that was rewritten by the transaction that inserted it.
func (s *Sampler) findIncomplete(ctx context.Context, changed map[rowKey]change) (_ sample, found bool) {
	if s.Writers == nil {
		return sample{}, false
	}
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	ids := map[*layout][][]byte{}
	for _, sent := range s.watched {
		if changed[sent.key()] == rewritten {
			ids[sent.layout] = append(ids[sent.layout], []byte(sent.id))
		}
	}
	writers := map[*layout]map[string]uint32{}
	for l := range ids {
		var err error
		if writers[l], err = s.Writers(ctx, l.reread.table, ids[l]); err != nil {
			s.watcher.Log.Debug("cannot tell which transactions have updated rows", zap.Error(err))
		}
	}
	for _, sent := range slices.Backward(s.watched) {
		if xid, ok := writers[sent.layout][sent.id]; ok && xid == sent.xid {
			return sent, true
		}
	}
	return sample{}, false
}

// layout locates the Columns in one version of a table.
type layout struct {
	table                                *source.Table
	name                                 string
	id, created, payload, kind, compared []int
	reread                               *layout // of the table with only the columns to read again
}

func (s *Sampler) layoutOf(t *source.Table) *layout {
	name := [2]string{t.Schema, t.Name}
	l := s.layouts[name]
	if l != nil && l.table == t {
		return l
	}
	if l != nil && slices.Equal(l.table.Columns, t.Columns) { // Postgres describes a table again after each vacuum
		l.table = t
		return l
	}
	columns := s.columns(t)
	l = newLayout(t, columns)
	narrow := &source.Table{Schema: t.Schema, Name: t.Name}
	for _, i := range slices.Concat(l.id, l.created, l.compared) {
		if narrow.Column(t.Columns[i].Name) < 0 {
			narrow.Columns = append(narrow.Columns, t.Columns[i])
		}
	}
	l.reread = newLayout(narrow, columns)
	s.layouts[name] = l
	return l
}

func newLayout(t *source.Table, c Columns) *layout {
	locate := func(names ...string) (indexes []int) {
		for _, name := range names {
			if i := t.Column(name); i >= 0 {
				indexes = append(indexes, i)
			}
		}
		return indexes
	}
	return &layout{
		table: t, name: t.String(), id: locate(c.ID),
		created: locate(c.Created), payload: locate(c.Payload), kind: locate(c.Kind...), compared: locate(c.Compared...),
	}
}

// describe reports false if the row has no id, or the log lacks a compared value.
func (l *layout) describe(row *source.Row) (_ sample, ok bool) {
	isAbsent := func(i int) bool { return row.Values[i].State == source.Absent }
	if l.id == nil || len(row.Values[l.id[0]].Data) == 0 || slices.ContainsFunc(l.compared, isAbsent) {
		return sample{}, false
	}
	return sample{
		layout: l,
		id:     string(row.Values[l.id[0]].Data),
		hashes: hashes{created: hash(row, l.created), content: hash(row, l.compared)},
		kind:   hash(row, l.kind) + maphash.String(seed, l.name),
		size:   int(row.Size),

		hasPayload: l.payload != nil && !database.IsEmptyPayload(row.Values[l.payload[0]]),
	}, true
}

var seed = maphash.MakeSeed()

func hash(row *source.Row, columns []int) (sum uint64) {
	for _, i := range columns {
		sum = (sum+uint64(row.Values[i].State))*0x100000001b3 + maphash.Bytes(seed, row.Values[i].Data)
	}
	return sum
}
