package recovery

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"hash/maphash"
	"os"
	"slices"
	"sort"

	"github.com/outboxd/outboxd/internal/accounting/spill"
)

// Action says what a recovery does with a row.
type Action byte

// The actions. If a row is added to a Plan with several, the greatest applies.
const (
	Unknown   Action = iota // the row was not compared
	Ahead                   // as FromTable, but before all others, and ahead of the parked events
	FromTable               // publish it while reading the table, in the order of a snapshot
	FromLog                 // publish it when the log reaches it
	Omit                    // Kafka has it, or it stays unpublished
)

// A planEntry is a 120-bit hash of a row's table and id, followed by its Action.
type planEntry [16]byte

const (
	hashBytes   = 15 // also the index of the Action in a planEntry
	entryBytes  = len(planEntry{})
	pageEntries = 64       // a Lookup reads one page
	bucketCount = 256      // one for each value of the first byte of a hash
	cacheBytes  = 24 << 20 // the default of Plan.cacheLimit
)

// Plan maps rows to actions. A recovery first compares the rows with Kafka, and then reads them again to publish the
// missing ones. The Plan carries the decisions from the first step to the second.
//
// Call Add for all rows, then Seal, then Lookup. It is not safe for concurrent use.
//
// A table may have any number of rows, so the entries live in temporary files, one for each bucket. Seal sorts each
// file, and remembers the first entry of each of its pages. Lookup finds the page from those, and the entry within the
// page. As many buckets as fit in cacheLimit stay in memory.
type Plan struct {
	dir        string
	seeds      [2]maphash.Seed     // one for each half of the hash
	buckets    [bucketCount]bucket // by the first byte of the hash
	cacheLimit int                 // in bytes
	scratch    []byte
	page       [pageEntries * entryBytes]byte // Lookup's buffer
}

type bucket struct {
	file   spill.File
	firsts []planEntry // the first entry of each page, once sealed
	cached []byte      // the sorted entries, or nil if the file has them
}

// NewPlan returns an empty plan with files under dir, or under the system's temporary directory if dir is empty.
func NewPlan(dir string) (*Plan, error) {
	dir, err := spill.NewDir(dir, "outboxd-recover-")
	if err != nil {
		return nil, err
	}
	p := &Plan{dir: dir, cacheLimit: cacheBytes, seeds: [2]maphash.Seed{maphash.MakeSeed(), maphash.MakeSeed()}}
	for i := range p.buckets {
		p.buckets[i].file = spill.File{Dir: dir, Prefix: "plan"}
	}
	return p, nil
}

// Close removes the files.
func (p *Plan) Close() {
	for i := range p.buckets {
		p.buckets[i].file.Close()
	}
	_ = os.RemoveAll(p.dir)
}

// hash returns a row's entry with an action above all real ones, so that it sorts just after the row's entries.
func (p *Plan) hash(table string, id []byte) (e planEntry) {
	p.scratch = append(p.scratch[:0], table...)
	p.scratch = append(p.scratch, 0) // separates the table from the id
	p.scratch = append(p.scratch, id...)
	for i, seed := range p.seeds {
		binary.LittleEndian.PutUint64(e[8*i:], maphash.Bytes(seed, p.scratch))
	}
	e[hashBytes] = byte(Omit) + 1
	return e
}

// Add records a row's action.
func (p *Plan) Add(table string, id []byte, action Action) error {
	e := p.hash(table, id)
	e[hashBytes] = byte(action)
	p.scratch = append(p.scratch[:0], e[:]...) // so that e stays on the stack
	return p.buckets[e[0]].file.Append(p.scratch)
}

// compareEntries orders entries as bytes.Compare does, but faster, because the first eight bytes nearly always decide.
func compareEntries(a, b planEntry) int {
	headA := binary.BigEndian.Uint64(a[:])
	headB := binary.BigEndian.Uint64(b[:])
	if headA != headB {
		return cmp.Compare(headA, headB)
	}
	return bytes.Compare(a[:], b[:])
}

// Seal sorts the files.
func (p *Plan) Seal() error {
	total := 0
	for i := range p.buckets {
		b := &p.buckets[i]
		if b.size() == 0 {
			continue
		}
		total += b.size()
		if err := b.seal(total <= p.cacheLimit); err != nil {
			return fmt.Errorf("sort a temporary file: %w", err)
		}
	}
	return nil
}

func (b *bucket) size() int { return int(b.file.Size()) }

// seal sorts the entries. It keeps them in memory if cache is set, and otherwise writes them back to the file.
func (b *bucket) seal(cache bool) error {
	data := make([]byte, b.size())
	if err := b.file.Fill(data, 0); err != nil {
		return err
	}
	entries := make([]planEntry, 0, b.size()/entryBytes)
	for e := range slices.Chunk(data, entryBytes) {
		entries = append(entries, planEntry(e))
	}
	slices.SortFunc(entries, compareEntries)
	for i, e := range entries {
		copy(data[i*entryBytes:], e[:])
		if i%pageEntries == 0 {
			b.firsts = append(b.firsts, e)
		}
	}
	if cache {
		b.cached = data
		return nil
	}
	return b.file.Overwrite(data)
}

// Lookup returns a row's action.
func (p *Plan) Lookup(table string, id []byte) (Action, error) {
	// key sorts just after the row's entries, so the last entry before key has the row's greatest action, if it is
	// the row's at all. That entry is in the last page that begins before key.
	key := p.hash(table, id)
	b := &p.buckets[key[0]]
	pagesBefore, _ := slices.BinarySearchFunc(b.firsts, key, compareEntries)
	if pagesBefore == 0 {
		return Unknown, nil
	}

	offset := (pagesBefore - 1) * len(p.page)
	page := p.page[:min(len(p.page), b.size()-offset)] // the last page may be short
	if b.cached != nil {
		copy(page, b.cached[offset:])
	} else if err := b.file.Fill(page, int64(offset)); err != nil {
		return Unknown, err
	}

	entry := func(i int) []byte { return page[i*entryBytes:][:entryBytes] }
	entriesBefore := sort.Search(len(page)/entryBytes, func(i int) bool { return bytes.Compare(entry(i), key[:]) > 0 })
	last := entry(entriesBefore - 1)
	if !bytes.Equal(last[:hashBytes], key[:hashBytes]) {
		return Unknown, nil
	}
	return Action(last[hashBytes]), nil
}
