package deadletter

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/source"
)

var commitTime = time.Date(2026, 11, 30, 12, 0, 0, 123456000, time.UTC)

func newLog(maxBytes int) *Log {
	return New(Config{Topic: "dead", Name: "shop", MaxBytes: maxBytes})
}

// outboxRow returns a row with a value in each state.
func outboxRow() source.Row {
	return source.Row{
		Table: &source.Table{Schema: "public", Name: "outbox", Columns: []source.Column{
			{Name: "id", Type: "bigint", Kind: source.Number, NotNull: true}, {Name: "raw", Type: "bytea", Kind: source.Bytes}, {Name: "none", Type: "text"}, {Name: "toast", Type: "jsonb", Kind: source.JSON},
		}},
		Tx: &source.Tx{ID: "0/16B3748", CommitAt: commitTime}, Index: 3,
		Values: []source.Value{{State: source.Present, Data: []byte("7")}, {State: source.Present, Data: []byte{0xff, 0}}, {State: source.Null}, {State: source.Absent}},
	}
}

// decodeAll decodes records as Read does.
func decodeAll(messages []sink.Message) ([]parking.Letter, error) {
	d := decoder{connector: "shop", entries: map[string]letterRange{"orders/42": {last: int64(len(messages))}}}
	for i, m := range messages {
		r := &kafkaconn.Record{Offset: int64(i), Timestamp: m.Timestamp, Key: m.Key, Value: m.Value}
		r.Headers = append(r.Headers, m.Headers...)
		d.add(r)
	}
	if last := len(d.letters) - 1; last >= 0 && d.letters[last].Err != nil {
		return d.letters[:last], d.letters[last].Err
	}
	return d.letters, nil
}

// The event's own headers may use the names of metadata headers.
func TestLetterRoundTrip(t *testing.T) {
	t.Parallel()
	base := sink.Message{
		Topic: "orders", Key: []byte("42"), Value: []byte(`{"a": 1}`), Timestamp: commitTime.Truncate(time.Millisecond), Table: "public.outbox", ID: []byte("7"),
		Headers: []sink.Header{{Name: "id", Value: []byte("7")}, {Name: "none"}, {Name: headerEntry, Value: []byte("not ours")}, {Name: headerConnector, Value: []byte("not ours either")}, {Name: headerPart, Value: []byte("x")}},
	}
	for name, change := range map[string]func(m *sink.Message){
		"plain":                func(*sink.Message) {},
		"tombstone":            func(m *sink.Message) { m.Value = nil },
		"empty":                func(m *sink.Message) { m.Value, m.Key = []byte{}, []byte{} },
		"no key":               func(m *sink.Message) { m.Key = nil },
		"no headers":           func(m *sink.Message) { m.Headers = nil },
		"no time":              func(m *sink.Message) { m.Timestamp = time.Time{} },
		"year 9999":            func(m *sink.Message) { m.Timestamp = time.Date(9999, 12, 31, 0, 0, 0, 0, time.UTC) },
		"year 10000":           func(m *sink.Message) { m.Timestamp = time.Date(10000, 1, 1, 0, 0, 0, 0, time.UTC) }, // not representable in RFC 3339
		"partition":            func(m *sink.Message) { m.Pinned, m.Partition = true, 5 },
		"one byte over a part": func(m *sink.Message) { m.Value = bytes.Repeat([]byte("x"), maxPartBytes+1) },
		"large key":            func(m *sink.Message) { m.Key = bytes.Repeat([]byte("k"), 1<<20) },
		"large headers": func(m *sink.Message) {
			m.Headers = []sink.Header{{Name: "a", Value: bytes.Repeat([]byte("a"), 700_000)}, {Name: "none"}, {Name: "b", Value: bytes.Repeat([]byte("b"), 700_000)}}
		},
		"tombstone with large headers": func(m *sink.Message) {
			m.Headers, m.Value = []sink.Header{{Name: "a", Value: bytes.Repeat([]byte("a"), 2<<20)}}, nil
		},
		"large": func(m *sink.Message) { m.Value = bytes.Repeat([]byte("0123456789abcde"), 100_000) },
	} {
		for _, limit := range []int{1 << 20, 20_000} {
			m := base
			change(&m)
			wrapped, err := newLog(limit).Wrap(t.Context(), &parking.Letter{Entry: "orders/42", Message: &m, Partial: &m, Row: outboxRow(), Reason: "too_large", Detail: "found", Position: "0/16B3748#3", CommitAt: commitTime})
			if err != nil {
				t.Fatal(err)
			}
			for i := range wrapped {
				w := &wrapped[i]
				expect.Equal(t, name+": topic", w.Topic, "dead")
				expect.Equal(t, name+": Pinned", w.Pinned, true)
				expect.Equal(t, name+": partition", w.Partition, 0)
				expect.AtMost(t, name+": size", w.Size(), limit)
				expect.AtMost(t, name+": age of the timestamp", time.Since(w.Timestamp), time.Minute)
				if w.Key != nil && !bytes.Equal(w.Key, m.Key) {
					t.Errorf("%s: key: got %.100q, want none or %.100q", name, w.Key, m.Key)
				}
			}
			tooLarge := len(m.Value) > maxPartBytes || m.Size() > limit
			expect.Equal(t, name+": the letter is split", len(wrapped) > 1, tooLarge)
			// A letter interrupted by a crash is written again from its first part.
			interrupted := wrapped[:len(wrapped)/2]
			found, err := decodeAll(append(append([]sink.Message{}, interrupted...), wrapped...))
			require.NoError(t, name+": decodeAll", err)
			require.Equal(t, name+": letters", len(found), 1)
			l := found[0]
			expect.Equal(t, name+": Entry", l.Entry, "orders/42")
			expect.Equal(t, name+": Reason", l.Reason, "too_large")
			expect.Equal(t, name+": Detail", l.Detail, "found")
			expect.Equal(t, name+": Position", l.Position, "0/16B3748#3")
			expect.Equal(t, name+": commit time is unchanged", l.CommitAt.Equal(commitTime), true)
			if !reflect.DeepEqual(*l.Message, m) {
				t.Errorf("%s: decoded as %+v, want %+v", name, *l.Message, m)
			}
		}
	}
}

// The limit counts whole letters, including those with a small last part or with large headers.
func TestReadIsBoundedBySize(t *testing.T) {
	t.Parallel()
	for name, limit := range map[string]int{"values": 1 << 20, "headers": 8 << 20, "headers in parts": 1 << 20} {
		var all []sink.Message
		for i := range 10 {
			m := sink.Message{Topic: "orders", Key: []byte("42")}
			if large := bytes.Repeat([]byte{byte(i)}, maxReadBytes/3+1); name == "values" {
				m.Value = large
			} else {
				m.Headers = []sink.Header{{Name: "large", Value: large}}
			}
			wrapped, err := newLog(limit).Wrap(t.Context(), &parking.Letter{Entry: "orders/42", Message: &m, Row: outboxRow(), CommitAt: commitTime})
			if err != nil {
				t.Fatal(err)
			}
			all = append(all, wrapped...)
		}
		log := New(Config{Conn: &storedTopic{messages: all}, Name: "shop"})
		found, err := parking.FirstLetters(t.Context(), log, checkpoint.Parked{ID: "orders/42"}, 500)
		expect.NoError(t, name, err)
		expect.Equal(t, name+": letters", len(found), 3)
	}
}

func TestReadKeepsEntriesApart(t *testing.T) {
	t.Parallel()
	topic := &storedTopic{}
	write := func(entry, id string, size int) int64 {
		letter := &parking.Letter{Entry: entry, Row: outboxRow(), Message: &sink.Message{ID: []byte(id), Value: make([]byte, size)}}
		records, err := encode(letter, "dead", "shop", 10_000)
		require.NoError(t, "encode", err)
		topic.messages = append(topic.messages, records...)
		return int64(len(topic.messages))
	}
	write("b", "1", 1)
	a := checkpoint.Parked{ID: "a", Next: write("a", "released", 1)}
	write("b", "2", 30_000)
	topic.messages = topic.messages[:len(topic.messages)-1] // a crash has left it without its last part
	a.Last = write("a", "3", 30_000)                        // with the same checksum
	write("damaged", "4", 30_000)
	topic.messages[len(topic.messages)-1].Value = []byte("x")
	write("damaged", "5", 1)
	write("a", "not saved", 1)
	write("unwanted", "6", 1)
	write("b", "7", 1)

	var got []string
	entries := []checkpoint.Parked{a, {ID: "b"}, {ID: "damaged"}, {ID: "elsewhere", Last: 1000}}
	err := New(Config{Conn: topic, Name: "shop"}).Read(t.Context(), entries, 2, func(letters []parking.Letter) error {
		expect.AtMost(t, "letters at a time", len(letters), 2)
		for _, l := range letters {
			if l.Err != nil {
				got = append(got, l.Entry+" fails")
			} else {
				got = append(got, l.Entry+" "+l.Event())
			}
		}
		return nil
	})
	expect.NoError(t, "Read", err)
	expect.Equal(t, "letters", strings.Join(got, ", "), "elsewhere fails, b 1, a 3, damaged fails, b 7")
}

func TestMissingOrAlteredPartYieldsNoLetter(t *testing.T) {
	t.Parallel()
	m := sink.Message{Topic: "orders", Key: []byte("42"), Value: bytes.Repeat([]byte("x"), 3*maxPartBytes)}
	wrapped, err := newLog(1<<20).Wrap(t.Context(), &parking.Letter{Entry: "orders/42", Message: &m, Row: outboxRow(), CommitAt: commitTime})
	require.NoError(t, "Wrap", err)
	require.Equal(t, "records", len(wrapped), 3)
	for missing := range wrapped {
		found, err := decodeAll(slices.Delete(slices.Clone(wrapped), missing, missing+1))
		when := fmt.Sprintf("without part %d: ", missing+1)
		expect.NoError(t, when+"decodeAll", err)
		expect.Equal(t, when+"letters", len(found), 0)
	}
	altered := append([]sink.Message{}, wrapped...)
	altered[1].Value = bytes.Repeat([]byte("y"), maxPartBytes)
	_, err = decodeAll(altered)
	expect.ErrorText(t, err, "checksum")
}

// A request from a replaced instance can arrive at any offset.
func TestLateDuplicatePartIsIgnored(t *testing.T) {
	t.Parallel()
	var all []sink.Message
	var values [][]byte
	for _, digits := range []string{"0123456789", "abcdefghij"} {
		m := sink.Message{Topic: "orders", Key: []byte("42"), Value: bytes.Repeat([]byte(digits), 3*maxPartBytes/10)}
		wrapped, err := newLog(1<<20).Wrap(t.Context(), &parking.Letter{Entry: "orders/42", Message: &m, Row: outboxRow(), CommitAt: commitTime})
		require.NoError(t, "Wrap", err)
		require.Equal(t, "records", len(wrapped), 3)
		all, values = append(all, wrapped...), append(values, m.Value)
	}
	for late := range all[:3] {
		for where := late; where <= len(all); where++ {
			found, err := decodeAll(slices.Insert(slices.Clone(all), where, all[late]))
			when := fmt.Sprintf("part %d duplicated at %d: ", late+1, where)
			expect.NoError(t, when+"decodeAll", err)
			require.Equal(t, when+"letters", len(found), 2)
			expect.Equal(t, when+"the first value is intact", bytes.Equal(found[0].Message.Value, values[0]), true)
			expect.Equal(t, when+"the second value is intact", bytes.Equal(found[1].Message.Value, values[1]), true)
		}
	}
}

func TestUnroutableRowRoundTrip(t *testing.T) {
	t.Parallel()
	row := outboxRow()
	known := &sink.Message{Topic: "orders", Key: []byte("42"), ID: []byte("7")}
	for _, known := range []*sink.Message{known, nil} {
		wrapped, err := newLog(1<<20).Wrap(t.Context(), &parking.Letter{Entry: "orders/42", Partial: known, Row: row, Reason: "null_payload", CommitAt: commitTime})
		require.NoError(t, "Wrap", err)
		require.Equal(t, "records", len(wrapped), 1)
		if known != nil && string(wrapped[0].Key) != "42" {
			t.Errorf("key %q", wrapped[0].Key)
		}
		found, err := decodeAll(wrapped)
		require.NoError(t, "decodeAll", err)
		require.Equal(t, "letters", len(found), 1)
		require.Equal(t, "message", found[0].Message, nil)
		if known != nil {
			expect.Equal(t, "event id", found[0].Event(), "7")
			expect.Equal(t, "topic", found[0].Partial.Topic, "orders")
		}
		if got := found[0].Row; !reflect.DeepEqual(got, row) {
			t.Errorf("decoded as %s, want %s", formatRow(got), formatRow(row))
		}
	}
}

// The router compiles a plan for each *source.Table.
func TestUnroutableRowsShareAnUnchangedTable(t *testing.T) {
	t.Parallel()
	altered := outboxRow()
	altered.Table.Columns[0].NotNull = false
	var all []sink.Message
	for _, row := range []source.Row{outboxRow(), outboxRow(), altered} {
		wrapped, err := newLog(1<<20).Wrap(t.Context(), &parking.Letter{Entry: "orders/42", Row: row, CommitAt: commitTime})
		require.NoError(t, "Wrap", err)
		all = append(all, wrapped...)
	}
	found, err := decodeAll(all)
	require.NoError(t, "decodeAll", err)
	require.Equal(t, "letters", len(found), 3)
	expect.Equal(t, "the second row has the table of the first", found[1].Row.Table == found[0].Row.Table, true)
	expect.Equal(t, "the third row", formatRow(found[2].Row), formatRow(altered))
}

func formatRow(r source.Row) string { return fmt.Sprintf("%+v %+v %+v", *r.Table, *r.Tx, r.Values) }

// The topic's limit is queried once.
func TestPartsFitTheTopicLimit(t *testing.T) {
	t.Parallel()
	queries := 0
	l := New(Config{Topic: "dead", Name: "shop", MaxBytes: 1 << 20, Limit: func(context.Context) int { queries++; return 100_000 }})
	for _, size := range []int{10, 90_000, 110_000, 1 << 20} {
		m := sink.Message{Topic: "orders", Key: []byte("42"), Value: bytes.Repeat([]byte("x"), size)}
		wrapped, err := l.Wrap(t.Context(), &parking.Letter{Entry: "orders/42", Message: &m, Row: outboxRow(), CommitAt: commitTime})
		if err != nil {
			t.Fatal(err)
		}
		for i := range wrapped {
			if n := wrapped[i].Size(); n > 100_000-150 { // leave room for record framing
				t.Errorf("%d bytes: part %d has %d", size, i+1, n)
			}
		}
		if many := size > 100_000; many != (len(wrapped) > 1) {
			t.Errorf("%d bytes are in %d records", size, len(wrapped))
		}
	}
	if queries != 1 {
		t.Errorf("queried the limit %d times", queries)
	}
	// An unusably small limit must not produce a million records.
	l = New(Config{Topic: "dead", Name: "shop", MaxBytes: 1 << 20, Limit: func(context.Context) int { return 100 }})
	m := sink.Message{Topic: "orders", Value: bytes.Repeat([]byte("x"), 1<<20)}
	wrapped, err := l.Wrap(t.Context(), &parking.Letter{Entry: "orders#1", Message: &m, Row: outboxRow(), CommitAt: commitTime})
	expect.NoError(t, "Wrap", err)
	expect.AtMost(t, "records", len(wrapped), 256)
}

// changingExtent is a cluster that only reports the offsets of one partition.
type changingExtent struct {
	Cluster
	current func() kafkaconn.Extent
}

func (c changingExtent) Extents(context.Context, []string, time.Time) ([]kafkaconn.Extent, []string, error) {
	return []kafkaconn.Extent{c.current()}, nil, nil
}

// A read waits for the transactions that were open when it began, but not for later ones, and
// only up to a timeout.
func TestReadWaitsForOpenTransactions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		l := New(Config{Topic: "dead", Conn: changingExtent{current: func() kafkaconn.Extent {
			if time.Since(began) < 3*time.Second {
				return kafkaconn.Extent{Start: 0, Stable: 5, End: 9}
			}
			return kafkaconn.Extent{Start: 0, Stable: 10, End: 30}
		}}})
		got, err := l.waitStable(t.Context(), 0)
		expect.NoError(t, "waitStable", err)
		expect.Equal(t, "Stable", got.Stable, 9)
		expect.Equal(t, "End", got.End, 9)
		expect.AtMost(t, "time taken", time.Since(began), 4*time.Second)
		_, err = l.waitStable(t.Context(), 0)
		expect.ErrorText(t, err, "open at offset 10")
		got, err = l.waitStable(t.Context(), 8)
		expect.NoError(t, "with an upper offset: waitStable", err)
		expect.Equal(t, "with an upper offset: Stable", got.Stable, 8)
		expect.Equal(t, "with an upper offset: End", got.End, 8)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := l.waitStable(ctx, 0); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("canceled: %v", err)
		}
	})
}
