package checkpointtest

import (
	"bytes"
	"os"
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
)

// Samples returns checkpoints that exercise the stored fields, one for each line of a golden file.
func Samples() []checkpoint.Checkpoint {
	at := time.Date(2026, 11, 30, 12, 0, 0, 123456789, time.UTC)
	firstStart := checkpoint.Checkpoint{Name: "orders", SavedAt: at} // a first start saves one without a position
	plain := checkpoint.Checkpoint{Name: "orders", Position: "pg1?lsn=0/10", SavedAt: at}

	done := plain
	done.Done = checkpoint.Done{Tx: "0/18", Rows: 7, ID: "e7"}

	refused := plain
	refused.Refused = &checkpoint.Refused{
		Tx:     "0/18",
		Row:    7,
		ID:     "e8",
		Table:  "public.outbox",
		Reason: "too_large",
		Skip:   true,
		Why:    "known",
	}

	skippable := plain
	skippable.Refused = &checkpoint.Refused{
		ID:     "binlog.000014:99",
		Table:  "shop.outbox",
		Reason: "statement_logged",
		Behind: "my1?file=binlog.000014:120",
	}

	paused := plain
	paused.Paused = &checkpoint.Paused{By: "ann@box", Why: "a migration", At: at}

	parked := plain
	parked.Parked = []checkpoint.Parked{{
		ID:     "orders/7",
		Topic:  "orders",
		Key:    []byte("7"),
		Event:  "e9",
		Table:  "public.outbox",
		Reason: "too_large",
		Detail: "2 MiB",
		Since:  at,
		Events: 3,
		Next:   40,
		Last:   52,
	}, {
		ID:     "bills",
		Topic:  "bills",
		Whole:  true,
		Event:  "e10",
		Table:  "public.outbox",
		Reason: "not_authorized",
		Detail: "denied",
		Since:  at,
		Events: 1,
		Next:   41,
	}}
	return []checkpoint.Checkpoint{firstStart, plain, done, refused, skippable, paused, parked}
}

// FullSample returns a checkpoint with all the state of format 1: a snapshot in progress, a rejected event, a pause,
// and parked and skipped events. Golden files depend on it, so it must not change.
func FullSample() checkpoint.Checkpoint {
	at := time.Date(2026, 11, 30, 12, 0, 0, 123456789, time.UTC)
	const table = "public.outbox"
	// A Postgres position. Its snapshot cursor is query-escaped JSON.
	const position = "pg2?system=7301&timeline=1&database=shop&slot=orders&publication=16400" +
		"&marks=7%2Cpublic.outbox%3A8&lsn=0/10" +
		"&snapshot=%7B%22at%22%3A%222026-11-30T12%3A00%3A00Z%22%2C%22done%22%3A2%2C" +
		"%22tables%22%3A%5B%7B%22schema%22%3A%22public%22%2C%22name%22%3A%22outbox%22%2C" +
		"%22order%22%3A%5B%22id%22%5D%2C%22after%22%3A%5B%222%22%5D%2C%22through%22%3A%5B%229%22%5D%7D%5D%7D"
	return checkpoint.Checkpoint{
		Name:     "orders",
		SavedAt:  at,
		Position: position,
		Done:     checkpoint.Done{Tx: "0/18", Rows: 7, ID: "e7"},
		Refused: &checkpoint.Refused{
			Tx:     "0/18",
			Row:    7,
			ID:     "e8",
			Table:  table,
			Reason: "too_large",
			Skip:   true,
			Why:    `"<known>" & ü`,
		},
		Paused: &checkpoint.Paused{By: "ann@box", Why: "a migration", At: at.Add(-time.Minute)},
		Parked: []checkpoint.Parked{{
			ID:     "bills", // a whole topic
			Topic:  "bills",
			Whole:  true,
			Early:  true,
			Event:  "e1",
			Table:  table,
			Reason: "unknown_topic",
			Detail: "missing",
			Since:  at,
			Events: 1,
			Next:   1,
			Last:   2,
		}, {
			ID:     "orders#e2", // an event without a key
			Topic:  "orders",
			Event:  "e2",
			Table:  table,
			Reason: "null_key",
			Detail: "no key",
			Since:  at,
			Events: 1,
			Next:   2,
		}, {
			ID:     "orders/", // an empty key
			Topic:  "orders",
			Key:    []byte{},
			Event:  "e3",
			Table:  table,
			Reason: "too_large",
			Detail: "2 MiB",
			Since:  at,
			Events: 2,
			Next:   3,
			Last:   9,
		}, {
			ID:     "orders/0xff00", // a binary key
			Topic:  "orders",
			Key:    []byte{0xff, 0},
			Event:  "e4",
			Table:  table,
			Reason: "too_large",
			Detail: "3 MiB",
			Since:  at,
			Events: 3,
			Next:   9,
			Last:   20,
		}},
		Skipped: []checkpoint.Skipped{
			{Topic: "orders", ID: "e5", Table: table, Reason: "too_large", At: at.Add(-time.Hour)},
			{ID: "e6", Table: table, Reason: "unroutable", At: at},
		},
	}
}

// Unicode15Sample returns a checkpoint whose text has characters that were assigned after Unicode 15, as a release that
// was built with Go 1.26 has stored it. Fixtures depend on it, so it must not change.
func Unicode15Sample() checkpoint.Checkpoint {
	at := time.Date(2026, 11, 30, 12, 0, 0, 123456789, time.UTC)
	const table = "public.outbox"
	const text = "\U0001FAE9 \u1C89 \U0001FAE8 \"ü\"\u00a0\\u1c89" // the first two are from Unicode 16
	return checkpoint.Checkpoint{
		Name:     "orders",
		Position: "pg1?lsn=0/10",
		SavedAt:  at,
		Refused:  &checkpoint.Refused{Tx: "0/18", Row: 7, ID: text, Table: table, Reason: "too_large", Skip: true, Why: text},
		Paused:   &checkpoint.Paused{By: "ann@box", Why: text, At: at},
		Parked: []checkpoint.Parked{{
			ID:     "orders/0xf09faba9",
			Topic:  "orders",
			Key:    []byte("\U0001FAE9"),
			Event:  "e9",
			Table:  table,
			Reason: "too_large",
			Detail: text,
			Since:  at,
			Events: 1,
			Next:   40,
		}},
	}
}

// Golden fails the test unless saved, a store's encoding of the samples, is identical to the contents of file. That
// keeps checkpoints compatible with earlier releases in both directions.
func Golden(t *testing.T, file string, saved []byte) {
	t.Helper()
	want, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(saved, want) {
		t.Errorf("The checkpoint format differs from %s, so earlier releases cannot read it. Increment the format version, keep reading the old format, keep its fixture, and add a note to CHANGELOG.md.\ngot\n%s\nwant\n%s",
			file, saved, want)
	}
}
