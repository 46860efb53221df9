package activity

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

func TestTopicsAreSortedAndCapped(t *testing.T) {
	t.Parallel()
	a := New(Config{})
	a.Delivered("few", 1)
	a.Delivered("many", 5)
	a.Delivered("many", 5)
	for i := range 2 * maxTopics {
		a.Delivered(fmt.Sprint("t", i), 1)
	}
	got := a.Snapshot().Topics
	if len(got) != maxTopics+1 || got[0].Topic != otherTopic || got[1].Topic != "many" || got[1].Delivered != 10 || got[2].Topic != "few" {
		t.Errorf("%d topics, first %+v", len(got), got[:3])
	}
}

func TestKeepsTheLastWarnings(t *testing.T) {
	t.Parallel()
	a := New(Config{})
	log := zap.New(zapcore.NewNopCore()).WithOptions(zap.WrapCore(func(zapcore.Core) zapcore.Core {
		return a.Core(zapcore.NewCore(zapcore.NewJSONEncoder(zap.NewProductionEncoderConfig()), zapcore.AddSync(&strings.Builder{}), zapcore.InfoLevel))
	})).Named("pipeline").With(zap.String("name", "orders"))
	log.Info("active")
	for range 2 * maxLines {
		log.Warn("retrying", zap.Error(errors.New("no broker")), zap.String("code", "x"), zap.String("fix", "Start it."))
	}
	got := a.Snapshot().Lines
	if len(got) != maxLines || got[0].Code != "x" || !got[0].Failure || got[0].Text != "pipeline: retrying: no broker. Start it." {
		t.Errorf("%d lines, newest %+v", len(got), got)
	}
}

func TestWarningsAboutParkedEntriesHideKeysToo(t *testing.T) {
	t.Parallel()
	for _, hide := range []bool{false, true} {
		a := New(Config{HideKeys: hide})
		all := zapcore.NewCore(zapcore.NewJSONEncoder(zap.NewProductionEncoderConfig()), zapcore.AddSync(&strings.Builder{}), zapcore.InfoLevel)
		zap.New(a.Core(all)).Warn("parked", zap.String("entry", "orders/ada"), zap.String("fix", "Release orders/ada."))
		if text := a.Snapshot().Lines[0].Text; !strings.HasPrefix(text, "parked") || strings.Contains(text, "ada") == hide {
			t.Errorf("HideKeys is %v, and the line is %q", hide, text)
		}
	}
}

// An embedding program's logger may send each level to a different core, or sample.
func TestWrappedCoreStillFiltersEntries(t *testing.T) {
	t.Parallel()
	all, allEntries := observer.New(zapcore.DebugLevel)
	alerts, alertEntries := observer.New(zapcore.ErrorLevel)
	a := New(Config{})
	log := zap.New(a.Core(zapcore.NewTee(all, alerts)))
	log.Debug("detail")
	log.Warn("retrying")
	if lines := a.Snapshot().Lines; allEntries.Len() != 2 || alertEntries.Len() != 0 || len(lines) != 1 {
		t.Errorf("logged %v, alerted %v, recorded %v", allEntries.All(), alertEntries.All(), lines)
	}
}

var (
	outbox     = &source.Table{Name: "outbox", Columns: []source.Column{{Name: "id"}, {Name: "kind"}}}
	errRouting = errors.New("rejected")
)

func identify(row *source.Row) (id, eventType []byte) { return nil, row.Values[1].Data }

// batch returns n rows of one transaction and their messages. The ids are the row numbers.
func batch(tx string, n int) (rows []source.Row, messages []sink.Message) {
	for i := range n {
		id := fmt.Append(nil, i)
		values := []source.Value{{Data: id, State: source.Present}, {Data: []byte("OrderPlaced"), State: source.Present}}
		rows = append(rows, source.Row{Table: outbox, Tx: &source.Tx{ID: tx}, Index: uint32(i), Values: values})
		messages = append(messages, sink.Message{Topic: "order", Key: []byte("k"), ID: id, Value: []byte("secret")})
	}
	return rows, messages
}

// route passes a batch through r and checks that the router's result is unchanged.
func route(t *testing.T, r *Recorder, rows []source.Row, messages []sink.Message) {
	t.Helper()
	out, err := r.Watch(func(_ []source.Row, dst []sink.Message) ([]sink.Message, error) {
		return append(dst, messages...), errRouting
	})(rows, make([]sink.Message, 1))
	if !errors.Is(err, errRouting) || len(out) != 1+len(messages) {
		t.Fatalf("got %d messages and error %v", len(out), err)
	}
}

// listed returns "id" or "id:reason" for each event, newest first.
func listed(r *Recorder) (ids []string) {
	for _, e := range r.Snapshot().Events {
		ids = append(ids, strings.TrimSuffix(e.ID+":"+e.Rejected, ":"))
	}
	return ids
}

func TestKeepsTheLastEvents(t *testing.T) {
	t.Parallel()
	rows, messages := batch("0/1", 3*maxEvents)
	for _, size := range []int{1, maxEvents, len(rows)} {
		r := New(Config{Identify: identify})
		for i := 0; i < len(rows); i += size {
			route(t, r, rows[i:i+size], messages[i:i+size])
		}
		got := r.Snapshot().Events
		if e := got[0]; len(got) != maxEvents || e.ID != fmt.Sprint(len(rows)-1) || e.Size != 7 || e.Key != "k" || e.Type != "OrderPlaced" || e.Payload != nil {
			t.Errorf("batches of %d: %d events, newest %+v", size, len(got), e)
		}
	}
}

func TestRejectedEventIsListedOnce(t *testing.T) {
	t.Parallel()
	for _, size := range []int{1, 3, maxEvents, 3 * maxEvents} {
		r := New(Config{})
		rows, messages := batch("0/1", size)
		for range 3 {
			route(t, r, rows, messages)
			r.Rejected(rows[0], checkpoint.Refused{ID: "0", Reason: "too_large"}, &messages[0])
		}
		got := listed(r)
		distinct := slices.Compact(slices.Sorted(slices.Values(got)))
		if !slices.Contains(got, "0:too_large") || slices.Contains(got, "0") || len(distinct) != len(got) || r.EventSize("0/1", 0) != 7 {
			t.Errorf("batch of %d: listed %v", size, got)
		}
		route(t, r, rows, messages) // accepted this time
		if got := listed(r); slices.Contains(got, "0:too_large") {
			t.Errorf("batch of %d: still marked after it was published: %v", size, got)
		}
	}
}

func TestRowWithoutAMessageIsListed(t *testing.T) {
	t.Parallel()
	r := New(Config{Identify: identify, ShowPayloads: true})
	rows, messages := batch("0/1", 2)
	for range 2 {
		route(t, r, rows, messages[:1])
		r.Rejected(rows[1], checkpoint.Refused{ID: "1", Reason: "null_key"}, nil)
	}
	if e := r.Snapshot().Events[0]; fmt.Sprint(listed(r)) != "[1:null_key 0]" || e.Type != "OrderPlaced" || e.Payload != nil || e.NoKey != "" {
		t.Errorf("listed %v, newest %+v", listed(r), e)
	}
}

func TestEqualIDsInDifferentTransactionsAreBothListed(t *testing.T) {
	t.Parallel()
	r := New(Config{})
	for _, tx := range []string{"0/1", "0/2"} {
		rows, messages := batch(tx, 1)
		route(t, r, rows, messages)
	}
	if got := listed(r); len(got) != 2 {
		t.Errorf("listed %v", got)
	}
}

func TestKeysAndPayloadsFollowTheConfig(t *testing.T) {
	t.Parallel()
	rows, _ := batch("0/1", 2)
	large := sink.Message{Key: []byte("customer"), Value: []byte(strings.Repeat("é", 600)), ID: []byte{0xff}}
	r := New(Config{HideKeys: true, ShowPayloads: true})
	route(t, r, rows, []sink.Message{large, {}})
	got := r.Snapshot().Events
	if e := got[1]; e.Key != "" || e.NoKey != "hidden" || e.ID != "\uFFFD" || e.Type != "" || *e.Payload != strings.Repeat("é", 512)+"…" {
		t.Errorf("%+v %q", e, *e.Payload)
	}
	if *got[0].Payload != "tombstone" {
		t.Errorf("a tombstone shows %q", *got[0].Payload)
	}
	r = New(Config{})
	route(t, r, rows, []sink.Message{{}})
	if e := r.Snapshot().Events[0]; e.NoKey != "no key" {
		t.Errorf("%+v", e)
	}
}

func TestRecordingDoesNotAllocate(t *testing.T) {
	rows, messages := batch("0/1", 3*maxEvents)
	r := New(Config{ShowPayloads: true, Identify: identify})
	watched := r.Watch(func(rows []source.Row, _ []sink.Message) ([]sink.Message, error) { return messages[:len(rows)], nil })
	allocs := testing.AllocsPerRun(100, func() {
		_, _ = watched(rows, nil)
		_, _ = watched(rows[:3], nil)
	})
	if allocs > 0 {
		t.Errorf("%v allocations per run", allocs)
	}
}
