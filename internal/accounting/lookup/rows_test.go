package lookup

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sort"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/sink/kafka/partitioner"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/sourcetest"
)

const (
	smallTopic = firstRecords / 10
	largeTopic = 2 * firstRecords
)

var (
	tableBegins = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	plainTable  = &source.Table{Schema: "public", Name: "outbox", Columns: []source.Column{
		{Name: "id"}, {Name: "aggregate_type"}, {Name: "aggregate_id"}, {Name: "event_type"}, {Name: "payload"},
	}}
)

func createdAt(row int) time.Time { return tableBegins.Add(time.Duration(row) * time.Second) }

// The timestamps that a row's record may have.
var stamps = map[string]func(row int) time.Time{
	"in step":      createdAt,
	"another zone": func(row int) time.Time { return createdAt(row).Add(9 * time.Hour) },
	"a snapshot":   func(int) time.Time { return tableBegins.AddDate(0, 1, 0) },
}

// outbox is a table that got a row each second, and the topic with their records.
type outbox struct {
	sourcetest.PlainTable
	t        *testing.T
	comparer *RowComparer

	idFormat       string
	payloads, keys map[int]string // of the rows that were updated

	partitions [3]fakePartition
	batch      int64 // the number of offsets that a fetch has at least
	cleanup    compare.Cleanup
	deleted    bool                    // for ShortTopics, no topic exists
	onExtents  func(*kafkaconn.Extent) // may be nil
	err        error
	fetched    int // records
}

type fakePartition struct {
	start, end int64
	records    []kafkaconn.Record // their timestamps do not fall
}

func newOutbox(t *testing.T, settings ...string) *outbox {
	o := &outbox{t: t, idFormat: "%d", payloads: map[int]string{}, keys: map[int]string{}, batch: 1}
	o.comparer = NewRowComparer(configtest.Load(t, settings...), fakeKafka{o})
	return o
}

func keyOf(row int) string { return "key-" + strconv.Itoa(row%7) }

func (o *outbox) partitionOf(row int) *fakePartition {
	hash := partitioner.Named(o.comparer.cfg.Kafka.Partitioner).Hash([]byte(keyOf(row)))
	return &o.partitions[int(hash)%len(o.partitions)]
}

func (o *outbox) produce(row int, at time.Time, payload string, headers ...kafkaconn.Header) {
	p := o.partitionOf(row)
	headers = append(headers, kafkaconn.Header{Name: "id", Value: fmt.Appendf(nil, o.idFormat, row)})
	p.records = append(p.records, kafkaconn.Record{Offset: p.end, Timestamp: at, Key: []byte(keyOf(row)), Value: []byte(payload), Headers: headers})
	p.end++
}

// publish gives the rows from first to before end their records. Those of the absent rows have been removed.
func (o *outbox) publish(first, end int, stamp func(int) time.Time, absent ...int) {
	for row := first; row < end; row++ {
		if slices.Contains(absent, row) {
			o.partitionOf(row).end++
		} else {
			o.produce(row, stamp(row), "first")
		}
	}
}

func (o *outbox) replay(row int, at time.Time) {
	o.produce(row, at, o.payloads[row], kafkaconn.Header{Name: compare.ReplayHeader, Value: []byte("1")})
}

// expire lets retention delete the records of the first rows.
func (o *outbox) expire(rows int) {
	for row := range rows {
		o.partitionOf(row).start++
	}
}

// ageMemory makes the remembered records too old to be trusted.
func (o *outbox) ageMemory() {
	for _, p := range o.comparer.memory.partitions {
		for i := range p.entries {
			p.entries[i].trustedUntil = 0
		}
	}
}

func (o *outbox) Table() *source.Table { return plainTable }

func (o *outbox) ReadRows(_ context.Context, rows []database.Candidate, _ []string, visit func(int, *source.Row) error) error {
	for i, c := range rows {
		number := int(c.Fingerprint)
		texts := []string{string(c.ID), "order", keyOf(number), "made", "first"}
		if key, ok := o.keys[number]; ok {
			texts[2] = key
		}
		if payload, ok := o.payloads[number]; ok {
			texts[4] = payload
		}
		row := source.Row{Table: plainTable, Tx: &source.Tx{}}
		for _, text := range texts {
			row.Values = append(row.Values, source.Value{Data: []byte(text), State: source.Present})
		}
		if err := visit(i, &row); err != nil {
			return err
		}
	}
	return nil
}

// compare compares the rows from first to before end, of which the ledger lists some as altered.
func (o *outbox) compare(first, end int, inLedger ...int) (records []evidence.Record) {
	o.t.Helper()
	for _, s := range o.sight(first, end, inLedger...) {
		records = append(records, s.Record)
	}
	return records
}

func (o *outbox) sight(first, end int, inLedger ...int) []evidence.Sighting {
	o.t.Helper()
	var rows []database.Candidate
	var altered []bool
	for row := first; row < end; row++ {
		rows = append(rows, database.Candidate{ID: fmt.Appendf(nil, o.idFormat, row), Created: createdAt(row), Fingerprint: uint64(row)})
		altered = append(altered, slices.Contains(inLedger, row))
	}
	seen, err := o.comparer.Compare(o.t.Context(), o, rows, func(row int, _ string) bool { return altered[row] })
	if err != nil {
		o.t.Fatal(err)
	}
	return seen
}

// expect compares rows from first on, and checks the results.
func (o *outbox) expect(what string, first int, want ...evidence.Record) {
	o.t.Helper()
	if got := o.compare(first, first+len(want)); !slices.Equal(got, want) {
		o.t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

// expectFetched checks the number of records that were fetched since its last call.
func (o *outbox) expectFetched(what string, most int) {
	o.t.Helper()
	if o.fetched > most {
		o.t.Errorf("%s: fetched %d records, want at most %d", what, o.fetched, most)
	}
	o.fetched = 0
}

// fakeKafka is the collect.Topics of an outbox.
type fakeKafka struct{ *outbox }

func (fakeKafka) EncodeFunc(context.Context) compare.EncodeFunc { return nil }

func (fakeKafka) Topics(context.Context) ([]string, error) { return nil, nil }

// ShortTopics confirms every topic that it is asked about.
func (k fakeKafka) ShortTopics(_ context.Context, ends map[string][]int64, ifDeleted func(string) bool) (short []sink.Shortfall, _ error) {
	for _, topic := range slices.Sorted(maps.Keys(ends)) {
		if !k.deleted || ifDeleted(topic) {
			short = append(short, sink.Shortfall{Topic: topic})
		}
	}
	return short, nil
}

func (k fakeKafka) Cleanup(context.Context, string) compare.Cleanup { return k.cleanup }

func (k fakeKafka) Extents(_ context.Context, topics []string, since time.Time) (extents []kafkaconn.Extent, _ []string, _ error) {
	for _, topic := range topics {
		for number, p := range k.partitions {
			e := kafkaconn.Extent{Topic: topic, Partition: int32(number), Start: p.start, Stable: p.end, End: p.end}.From(p.start)
			if i := sort.Search(len(p.records), func(i int) bool { return !p.records[i].Timestamp.Before(since) }); i == len(p.records) {
				e = e.From(p.end)
			} else if !since.IsZero() {
				e = e.From(p.records[i].Offset)
			}
			if k.onExtents != nil {
				k.onExtents(&e)
			}
			extents = append(extents, e)
		}
	}
	return extents, nil, k.err
}

func (k fakeKafka) ReadRetained(_ context.Context, extents []kafkaconn.Extent, visit func(*kafkaconn.Record) error, _ func(kafkaconn.Extent)) error {
	for _, e := range extents {
		from, to := e.Wanted()
		records := k.partitions[e.Partition].records
		first := sort.Search(len(records), func(i int) bool { return records[i].Offset >= from-from%k.batch })
		for _, r := range records[first:] {
			if r.Offset/k.batch > (to-1)/k.batch {
				break
			}
			k.fetched++
			r.Topic, r.Partition = e.Topic, e.Partition
			if r.Offset < from {
				continue
			}
			if err := visit(&r); err != nil {
				return err
			}
		}
	}
	return nil
}

const (
	present = evidence.Present
	differs = evidence.Differs
	absent  = evidence.Absent
	gone    = evidence.MayBeGone
)

// slack is what a search may fetch beyond the wanted records: a few more in each partition, in a few places.
const slack = 3 * 3 * fewOffsets

func TestFetchesEachRecordOnce(t *testing.T) {
	t.Parallel()
	for name, stamp := range stamps {
		for _, size := range []int{smallTopic, largeTopic} {
			for _, batch := range []int{1, 200} {
				t.Run(fmt.Sprintf("%s/%d records in batches of %d", name, size, batch), func(t *testing.T) {
					t.Parallel()
					o := newOutbox(t)
					o.batch = int64(batch)
					o.publish(0, size, stamp)
					for first := 0; first < 300; first += 15 {
						o.expect("a pass", first, slices.Repeat([]evidence.Record{present}, 15)...)
					}
					o.expectFetched("all passes", 300+slack+3*batch)
				})
			}
		}
	}
}

func TestBacklogIsFetchedOnce(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.batch = 200
	const rows = rowsPerSearch + 10_000
	o.publish(0, rows+10_000, createdAt)
	o.expect("the backlog", 0, slices.Repeat([]evidence.Record{present}, rows)...)
	o.expectFetched("the backlog", rows+2*3*200)
	o.expect("a row that was locked", 5, present)
}

func TestFirstPassBeginsAtItsRows(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.publish(0, smallTopic, createdAt)
	o.expect("the rows", 3000, present, present, present)
	o.expectFetched("the pass", slack)
}

func TestAlteredRowCostsAFewRecords(t *testing.T) {
	t.Parallel()
	for name, stamp := range stamps {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := newOutbox(t, "OUTBOXD_ON_UPDATE=ignore") // or else row 2 would count as lost, which takes a full search
			o.publish(0, largeTopic, stamp)
			o.payloads[1], o.keys[2] = "second", "another"
			for _, pass := range []string{"the first pass", "the next sweep"} {
				o.expect(pass, 0, present, differs, absent)
				o.expectFetched(pass, 2*slack)
			}

			o.replay(1, stamp(largeTopic))
			o.publish(largeTopic, largeTopic+100, stamp)
			o.expect("after a replay", 1, present)
			o.expectFetched("after a replay", 100+slack)
			delete(o.keys, 2)
			o.expect("after the update was undone", 2, present)
		})
	}
}

func TestFindsAnOldReplay(t *testing.T) {
	t.Parallel()
	replayed := func(t *testing.T) *outbox {
		t.Parallel()
		o := newOutbox(t)
		o.payloads[0] = "second"
		o.publish(0, 500, createdAt)
		o.replay(0, createdAt(500))
		o.publish(500, largeTopic, createdAt)
		return o
	}
	t.Run("a worker, once it has come to it", func(t *testing.T) {
		o := replayed(t)
		o.expect("at first", 0, differs)
		o.compare(1, 600)
		o.comparer.memory.forget()
		o.expect("later", 0, present)
	})
	t.Run("the command", func(t *testing.T) {
		o := replayed(t)
		o.comparer.Thorough = true
		o.expect("at once", 0, present)
	})
	t.Run("the command, after the first record has expired", func(t *testing.T) {
		o := replayed(t)
		o.expire(100)
		o.comparer.Thorough = true
		expect.Equal(t, "the result", o.compare(0, 1, 0)[0], present)
	})
}

func TestLostRecordIsSearchedForOnce(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.publish(0, largeTopic, createdAt, 5001)
	o.expect("the first pass", 5000, present, absent, present)
	o.expectFetched("the first pass", largeTopic+slack)
	o.comparer.memory.forget()
	o.expect("the next sweep", 5001, absent)
	o.expectFetched("the next sweep", slack)
}

func TestLostRecordOfATrimmedTopic(t *testing.T) {
	t.Parallel()
	for _, size := range []int{smallTopic, largeTopic} {
		t.Run(strconv.Itoa(size), func(t *testing.T) {
			t.Parallel()
			o := newOutbox(t)
			o.publish(0, size, createdAt, 3001)
			o.expire(1000)
			o.expect("the rows", 3000, present, absent, present)
		})
	}
}

func TestExpiredRecordsAreNotSearchedFor(t *testing.T) {
	t.Parallel()
	// Without integer ids, only a search shows that the first records are not those of earlier rows.
	for idFormat, once := range map[string]int{"%d": 0, "event-%d": firstRecords} {
		for _, size := range []int{smallTopic, largeTopic} {
			t.Run(fmt.Sprint(idFormat, "/", size), func(t *testing.T) {
				t.Parallel()
				o := newOutbox(t)
				o.idFormat = idFormat
				o.publish(0, size, createdAt)
				o.expire(1000)
				o.expect("the first pass", 0, slices.Repeat([]evidence.Record{gone}, 7)...)
				o.expectFetched("the first pass", once+slack)
				o.expect("the next pass", 7, gone, gone, gone)
				o.expectFetched("the next pass", 0)
			})
		}
	}
}

// By their times, all these rows are older than the topic's first record.
func TestBackdatedRowsAreNotTakenForExpired(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		idFormat  string
		size, row int
	}{{"%d", smallTopic, 3000}, {"%d", largeTopic, 90_000}, {"event-%d", smallTopic, 3000}, {"event-%d", largeTopic, 3000}} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			t.Parallel()
			o := newOutbox(t)
			o.idFormat = c.idFormat
			o.publish(0, c.size, stamps["a snapshot"])
			o.expire(1000)
			o.payloads[c.row] = "second"
			o.expect("the rows", c.row, differs, present)
		})
	}
}

// Two writers have their own blocks of ids, and the rows' times are behind UTC. The partition begins with a higher id.
func TestPooledIDIsNotTakenForExpired(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	const expired, high, low = 0, 700, 7 // rows with one key
	for _, row := range []int{expired, high, low, high + 7, high + 14, high + 21, high + 28, low + 7, high + 35} {
		o.produce(row, stamps["another zone"](0), "first")
	}
	o.expire(1)
	o.payloads[low+7] = "second"
	o.expect("an updated row", low+7, differs)
}

func TestCompactedTopic(t *testing.T) {
	t.Parallel()
	for _, size := range []int{smallTopic, largeTopic} {
		t.Run(strconv.Itoa(size), func(t *testing.T) {
			t.Parallel()
			o := newOutbox(t)
			o.cleanup = compare.Compacting
			o.publish(0, size, stamps["another zone"], 3000, 3002, 3003)
			o.payloads[3001] = "second"
			o.expect("the first pass", 3000, gone, differs)
			o.fetched = 0
			o.expect("the next pass", 3002, gone, gone, present)
			o.expectFetched("the next pass", 2*int(collect.WideMargin.Seconds())+slack)
		})
	}
}

func TestNewCompactionIsNoticedBeforeARowIsCalledAbsent(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.publish(0, smallTopic, createdAt, 20, 30)
	o.expect("without compaction", 19, present, absent)
	o.cleanup = compare.Compacting
	o.expect("with compaction", 29, present, gone)
}

func TestRecordOfAnotherRowDoesNotEndTheSearch(t *testing.T) {
	t.Parallel()
	o := newOutbox(t, "OUTBOXD_TABLES=*.outbox")
	o.produce(0, createdAt(0), "another tenant's")
	for range 100 {
		o.produce(7, createdAt(0), "another tenant's")
	}
	o.publish(0, 100, createdAt)
	o.expect("the row", 0, present)
}

// Two connectors share a topic, and their tables have the same ids. The search meets the other's record first.
func TestRecordOfAnotherConnectorIsNoLoss(t *testing.T) {
	t.Parallel()
	for _, size := range []int{smallTopic, largeTopic} {
		t.Run(strconv.Itoa(size), func(t *testing.T) {
			t.Parallel()
			o := newOutbox(t)
			stamp := stamps["a snapshot"]
			for _, row := range []int{3000, 3001} {
				o.produce(row, stamp(row), "the other connector's")
				p := o.partitionOf(row)
				p.records[len(p.records)-1].Key = []byte("the other connector's")
			}
			o.publish(0, size, stamp, 3001)
			o.expect("a delivered row and a lost one", 3000, present, absent)
			o.fetched = 0
			o.expect("the next sweep", 3001, absent)
			o.expectFetched("the next sweep", 2*slack)
		})
	}
}

func TestForgetsARecreatedTopic(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.batch = 200
	o.publish(0, 100, createdAt)
	o.expect("before", 0, present)
	o.partitions = [3]fakePartition{}
	o.expect("a row whose record was read ahead", 7, absent)
}

// Whatever the order of the passes, and wherever the records are, each row gets the result of a full comparison.
func TestRandomPassesAgreeWithTheTopic(t *testing.T) {
	t.Parallel()
	const rows = 600
	for seed := range uint64(12) {
		random := rand.New(rand.NewPCG(seed, 0))
		o := newOutbox(t)
		o.batch = 1 + random.Int64N(50)
		want := make([]evidence.Record, rows)
		at := tableBegins
		for _, row := range shuffledNearby(random, rows) {
			at = at.Add(time.Duration(random.IntN(int(seed)*2000+1)) * time.Millisecond)
			want[row] = []evidence.Record{absent, differs, present}[min(2, random.IntN(40))]
			if want[row] == differs {
				o.payloads[row] = "second"
			}
			if want[row] != absent {
				o.produce(row, at, "first")
			}
		}
		for range 15 {
			first := random.IntN(rows - 30)
			o.expect(fmt.Sprintf("seed %d, from row %d", seed, first), first, want[first:first+1+random.IntN(30)]...)
			if random.IntN(5) == 0 {
				o.ageMemory()
			}
		}
	}
}

// shuffledNearby returns the numbers below n, in the order in which concurrent transactions might commit them.
func shuffledNearby(random *rand.Rand, n int) (numbers []int) {
	for i := range n {
		numbers = slices.Insert(numbers, max(0, i-random.IntN(10)), i)
	}
	return numbers
}

func TestMissingACLRulesOutTheComparison(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.err = fault.Config(fault.CodeGrantMissing, "Grant it.", nil, "the topic may not be read")
	var causes []error
	o.comparer.RuledOut = func(cause *fault.Error) { causes = append(causes, cause) }
	for range 2 {
		o.expect("the row", 0, evidence.NotSearched)
		o.comparer.expires = time.Time{}
	}
	require.Equal(t, "reported causes", len(causes), 1)
	expect.ErrorIs(t, causes[0], o.err)

	o.err = nil
	o.expect("the row, once the ACL is granted", 0, absent)
}

// otherKeys returns the rows from first to before end that have the result Absent, by whether their keys were updated.
func (o *outbox) otherKeys(first, end int) string {
	o.t.Helper()
	var updated, lost []int
	for i, s := range o.sight(first, end) {
		if s.Record == absent && s.KeyUpdated {
			updated = append(updated, first+i)
		} else if s.Record == absent {
			lost = append(lost, first+i)
		}
	}
	return fmt.Sprint("updated ", updated, ", lost ", lost)
}

func TestUpdatedKeyIsToldFromALostRecord(t *testing.T) {
	t.Parallel()
	const intended = "OUTBOXD_ON_UPDATE=ignore"
	for settings, want := range map[string]string{
		intended:                         "updated [3001], lost [3002 3003]",
		"":                               "updated [], lost [3001 3002 3003]",
		intended + " OUTBOXD_TABLES=a,b": "updated [], lost [3001 3002 3003]",
	} {
		for _, thorough := range []bool{false, true} {
			t.Run(fmt.Sprint(settings, "/", thorough), func(t *testing.T) {
				t.Parallel()
				o := newOutbox(t, strings.Fields(settings)...)
				o.comparer.Thorough = thorough
				o.publish(0, smallTopic, createdAt, 3002, 3003)
				o.keys[3001], o.keys[3002] = "erased", "erased"
				expect.Equal(t, "the first pass", o.otherKeys(3000, 3005), want)
				o.comparer.memory.forget()
				expect.Equal(t, "the next sweep", o.otherKeys(3000, 3005), want)
			})
		}
	}
}

func TestUpdatedKeyLastsAsLongAsItsRecord(t *testing.T) {
	t.Parallel()
	erased := func(t *testing.T) *outbox {
		t.Parallel()
		o := newOutbox(t, "OUTBOXD_ON_UPDATE=ignore")
		o.publish(0, smallTopic, createdAt)
		for row := range 7 { // so that some of them now have another partition
			o.keys[3000+row] = "erased"
		}
		require.Equal(t, "at first", o.otherKeys(3000, 3007), "updated [3000 3001 3002 3003 3004 3005 3006], lost []")
		return o
	}
	t.Run("retention, in one partition at a time", func(t *testing.T) {
		o := erased(t)
		for row := 3000; row < 3007; row++ {
			o.partitionOf(row).start = o.partitionOf(row).end - 10
			o.expect("a row whose record has expired", row, gone)
		}
	})
	t.Run("a recreated topic", func(t *testing.T) {
		o := erased(t)
		o.partitions = [3]fakePartition{}
		expect.Equal(t, "after the loss", o.otherKeys(3000, 3002), "updated [], lost [3000 3001]")
	})
}
