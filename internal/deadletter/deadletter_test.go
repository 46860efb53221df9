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

	"github.com/outboxd/outboxd/internal/kafkaconn"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

var at = time.Date(2026, 11, 30, 12, 0, 0, 123456000, time.UTC)

func letters(max int) *Letters {
	return New(Config{Topic: "dead", Name: "shop", MaxBytes: max})
}

// outboxRow is a row with a value of each state.
func outboxRow() source.Row {
	return source.Row{
		Table: &source.Table{Schema: "public", Name: "outbox", Columns: []source.Column{
			{Name: "id", Type: "bigint", Kind: source.Number, NotNull: true}, {Name: "raw", Type: "bytea", Kind: source.Bytes}, {Name: "none", Type: "text"}, {Name: "toast", Type: "jsonb", Kind: source.JSON},
		}},
		Tx: &source.Tx{ID: "0/16B3748", CommitAt: at}, Index: 3,
		Values: []source.Value{{State: source.Present, Data: []byte("7")}, {State: source.Present, Data: []byte{0xff, 0}}, {State: source.Null}, {State: source.Absent}},
	}
}

// read makes letters of records, as Read does.
func read(messages []sink.Message) ([]pipeline.Letter, error) {
	g := gathering{limit: 500, begun: assembly{}}
	for i, m := range messages {
		r := &kafkaconn.Record{Offset: int64(i), Timestamp: m.Timestamp, Key: m.Key, Value: m.Value}
		for _, h := range m.Headers {
			r.Headers = append(r.Headers, kafkaconn.Header(h))
		}
		if !letters(0).ours(r, "orders/42") {
			continue
		}
		if err := g.add(r); err != nil {
			return g.letters, err
		}
	}
	return g.letters, nil
}

// A letter comes out as it went in, whole or in parts, with what belongs to the event
// alone: its headers may have our names.
func TestLetters(t *testing.T) {
	t.Parallel()
	base := sink.Message{
		Topic: "orders", Key: []byte("42"), Value: []byte(`{"a": 1}`), Timestamp: at.Truncate(time.Millisecond), Table: "public.outbox", ID: []byte("7"),
		Headers: []sink.Header{{Name: "id", Value: []byte("7")}, {Name: "none"}, {Name: HeaderEntry, Value: []byte("not ours")}, {Name: HeaderName, Value: []byte("nor that")}, {Name: HeaderPart, Value: []byte("x")}},
	}
	for name, change := range map[string]func(m *sink.Message){
		"plain":       func(*sink.Message) {},
		"tombstone":   func(m *sink.Message) { m.Value = nil },
		"empty":       func(m *sink.Message) { m.Value, m.Key = []byte{}, []byte{} },
		"no key":      func(m *sink.Message) { m.Key = nil },
		"no headers":  func(m *sink.Message) { m.Headers = nil },
		"no time":     func(m *sink.Message) { m.Timestamp = time.Time{} },
		"odd time":    func(m *sink.Message) { m.Timestamp = time.Date(9999, 12, 31, 0, 0, 0, 0, time.UTC) },
		"far time":    func(m *sink.Message) { m.Timestamp = time.Date(10000, 1, 1, 0, 0, 0, 0, time.UTC) }, // RFC 3339 has no form of it
		"partition":   func(m *sink.Message) { m.Pinned, m.Partition = true, 5 },
		"one byte on": func(m *sink.Message) { m.Value = bytes.Repeat([]byte("x"), partBytes+1) },
		"large key":   func(m *sink.Message) { m.Key = bytes.Repeat([]byte("k"), 1<<20) },
		"large headers": func(m *sink.Message) {
			m.Headers = []sink.Header{{Name: "a", Value: bytes.Repeat([]byte("a"), 700_000)}, {Name: "none"}, {Name: "b", Value: bytes.Repeat([]byte("b"), 700_000)}}
		},
		"no value behind large headers": func(m *sink.Message) {
			m.Headers, m.Value = []sink.Header{{Name: "a", Value: bytes.Repeat([]byte("a"), 2<<20)}}, nil
		},
		"large": func(m *sink.Message) { m.Value = bytes.Repeat([]byte("0123456789abcde"), 100_000) },
	} {
		for _, max := range []int{1 << 20, 20_000} {
			m := base
			change(&m)
			wrapped, err := letters(max).Wrap(t.Context(), &pipeline.Letter{Entry: "orders/42", Message: &m, Known: &m, Row: outboxRow(), Reason: "too_large", Detail: "found", Position: "0/16B3748#3", CommitAt: at})
			if err != nil {
				t.Fatal(err)
			}
			for i := range wrapped {
				w := &wrapped[i]
				if w.Topic != "dead" || !w.Pinned || w.Partition != 0 || w.Size() > max || w.Key != nil && !bytes.Equal(w.Key, m.Key) || time.Since(w.Timestamp) > time.Minute {
					t.Errorf("%s: %+v of %d bytes", name, w, w.Size())
				}
			}
			if want := len(m.Value) > partBytes || m.Size() > max; (len(wrapped) > 1) != want {
				t.Errorf("%s: %d records", name, len(wrapped))
			}
			// What a crash cut off comes once more behind it.
			cut := wrapped[:len(wrapped)/2]
			found, err := read(append(append([]sink.Message{}, cut...), wrapped...))
			if err != nil || len(found) != 1 {
				t.Fatalf("%s: %d letters, %v", name, len(found), err)
			}
			l := found[0]
			if l.Entry != "orders/42" || l.Reason != "too_large" || l.Detail != "found" || l.Position != "0/16B3748#3" || !l.CommitAt.Equal(at) {
				t.Errorf("%s: %+v", name, l)
			}
			if !reflect.DeepEqual(*l.Message, m) {
				t.Errorf("%s: came out as %+v, want %+v", name, *l.Message, m)
			}
		}
	}
}

// What is read at once is bounded by what it weighs, also of events whose last part is small, or that are mostly headers.
func TestReadsNotTooMuch(t *testing.T) {
	t.Parallel()
	for name, most := range map[string]int{"values": 1 << 20, "headers": 8 << 20, "headers in parts": 1 << 20} {
		var all []sink.Message
		for i := range 10 {
			m := sink.Message{Topic: "orders", Key: []byte("42")}
			if large := bytes.Repeat([]byte{byte(i)}, readBytes/3+1); name == "values" {
				m.Value = large
			} else {
				m.Headers = []sink.Header{{Name: "large", Value: large}}
			}
			wrapped, err := letters(most).Wrap(t.Context(), &pipeline.Letter{Entry: "orders/42", Message: &m, Row: outboxRow(), CommitAt: at})
			if err != nil {
				t.Fatal(err)
			}
			all = append(all, wrapped...)
		}
		if found, err := read(all); len(found) > 3 || !errors.Is(err, errEnough) {
			t.Errorf("%s: %d letters, %v", name, len(found), err)
		}
	}
}

// A part that is missing or altered is no event.
func TestDamagedLetters(t *testing.T) {
	t.Parallel()
	m := sink.Message{Topic: "orders", Key: []byte("42"), Value: bytes.Repeat([]byte("x"), 3*partBytes)}
	wrapped, err := letters(1<<20).Wrap(t.Context(), &pipeline.Letter{Entry: "orders/42", Message: &m, Row: outboxRow(), CommitAt: at})
	if err != nil || len(wrapped) != 3 {
		t.Fatalf("%d records, %v", len(wrapped), err)
	}
	for missing := range wrapped {
		if found, err := read(slices.Delete(slices.Clone(wrapped), missing, missing+1)); err != nil || len(found) != 0 {
			t.Errorf("without part %d: %d letters, %v", missing+1, len(found), err)
		}
	}
	altered := append([]sink.Message{}, wrapped...)
	altered[1].Value = bytes.Repeat([]byte("y"), partBytes)
	if _, err := read(altered); err == nil || !strings.Contains(err.Error(), "checksum") {
		t.Errorf("altered: %v", err)
	}
}

// What a process had on the wire when another took over arrives late, anywhere.
func TestPartsThatComeLate(t *testing.T) {
	t.Parallel()
	var all []sink.Message
	var values [][]byte
	for _, digits := range []string{"0123456789", "abcdefghij"} {
		m := sink.Message{Topic: "orders", Key: []byte("42"), Value: bytes.Repeat([]byte(digits), 3*partBytes/10)}
		wrapped, err := letters(1<<20).Wrap(t.Context(), &pipeline.Letter{Entry: "orders/42", Message: &m, Row: outboxRow(), CommitAt: at})
		if err != nil || len(wrapped) != 3 {
			t.Fatalf("%d records, %v", len(wrapped), err)
		}
		all, values = append(all, wrapped...), append(values, m.Value)
	}
	for late := range all[:3] {
		for where := late; where <= len(all); where++ {
			found, err := read(slices.Insert(slices.Clone(all), where, all[late]))
			if err != nil || len(found) != 2 || !bytes.Equal(found[0].Message.Value, values[0]) || !bytes.Equal(found[1].Message.Value, values[1]) {
				t.Errorf("part %d once more at %d: %d letters, %v", late+1, where, len(found), err)
			}
		}
	}
}

// A row that gave no record is kept as it is, with what is known of where it belongs.
func TestLettersOfRows(t *testing.T) {
	t.Parallel()
	row := outboxRow()
	known := &sink.Message{Topic: "orders", Key: []byte("42"), ID: []byte("7")}
	for _, known := range []*sink.Message{known, nil} {
		wrapped, err := letters(1<<20).Wrap(t.Context(), &pipeline.Letter{Entry: "orders/42", Known: known, Row: row, Reason: "null_payload", CommitAt: at})
		if err != nil || len(wrapped) != 1 {
			t.Fatalf("%d records, %v", len(wrapped), err)
		}
		if known != nil && string(wrapped[0].Key) != "42" {
			t.Errorf("key %q", wrapped[0].Key)
		}
		found, err := read(wrapped)
		if err != nil || len(found) != 1 || found[0].Message != nil {
			t.Fatalf("%+v, %v", found, err)
		}
		if known != nil && (found[0].Event() != "7" || found[0].Known.Topic != "orders") {
			t.Errorf("known: %+v", found[0].Known)
		}
		if got := found[0].Row; !reflect.DeepEqual(got, row) {
			t.Errorf("came out as %s, want %s", print(got), print(row))
		}
	}
}

func print(r source.Row) string { return fmt.Sprintf("%+v %+v %+v", *r.Table, *r.Tx, r.Values) }

// Parts are no larger than the topic takes, where that is known, and it is asked for once.
func TestPartsFitTheTopic(t *testing.T) {
	t.Parallel()
	asked := 0
	l := New(Config{Topic: "dead", Name: "shop", MaxBytes: 1 << 20, Limit: func(context.Context) int { asked++; return 100_000 }})
	for _, size := range []int{10, 90_000, 110_000, 1 << 20} {
		m := sink.Message{Topic: "orders", Key: []byte("42"), Value: bytes.Repeat([]byte("x"), size)}
		wrapped, err := l.Wrap(t.Context(), &pipeline.Letter{Entry: "orders/42", Message: &m, Row: outboxRow(), CommitAt: at})
		if err != nil {
			t.Fatal(err)
		}
		for i := range wrapped {
			if n := wrapped[i].Size(); n > 100_000-150 { // what a record costs beside
				t.Errorf("%d bytes: part %d has %d", size, i+1, n)
			}
		}
		if many := size > 100_000; many != (len(wrapped) > 1) {
			t.Errorf("%d bytes are in %d records", size, len(wrapped))
		}
	}
	if asked != 1 {
		t.Errorf("asked %d times", asked)
	}
	// A limit that fits nothing is the topic's to tell, and no reason for a million records.
	l = New(Config{Topic: "dead", Name: "shop", MaxBytes: 1 << 20, Limit: func(context.Context) int { return 100 }})
	m := sink.Message{Topic: "orders", Value: bytes.Repeat([]byte("x"), 1<<20)}
	if wrapped, err := l.Wrap(t.Context(), &pipeline.Letter{Entry: "orders#1", Message: &m, Row: outboxRow(), CommitAt: at}); err != nil || len(wrapped) > 256 {
		t.Errorf("%d records, %v", len(wrapped), err)
	}
}

// What is in the topic when a read begins is read: it waits for transactions to end,
// not for those that begin meanwhile, and not for ever.
func TestReadsBehindOpenTransactions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := letters(1 << 20)
		began := time.Now()
		l.extents = func(context.Context) (kafkaconn.Extent, error) {
			if time.Since(began) < 3*time.Second {
				return kafkaconn.Extent{Start: 0, Stable: 5, End: 9}, nil
			}
			return kafkaconn.Extent{Start: 0, Stable: 10, End: 30}, nil
		}
		got, err := l.stable(t.Context(), 0)
		if err != nil || got.Stable != 9 || got.End != 9 || time.Since(began) > 4*time.Second {
			t.Errorf("%+v, %v, after %s", got, err, time.Since(began))
		}
		if _, err := l.stable(t.Context(), 0); err == nil || !strings.Contains(err.Error(), "open at offset 10") {
			t.Errorf("open for ever: %v", err)
		}
		if got, err := l.stable(t.Context(), 8); err != nil || got.Stable != 8 || got.End != 8 {
			t.Errorf("up to what is asked for: %+v, %v", got, err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := l.stable(ctx, 0); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("cut: %v", err)
		}
	})
}
