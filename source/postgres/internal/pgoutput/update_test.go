package pgoutput

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/wiretest"
)

// testHold is a decoder's Amending.Hold.
const testHold = 4 << 20

// alteredIDs is an UpdateWatcher.
type alteredIDs []string

func (*alteredIDs) Columns(*source.Table) (id string, published []string) { return "", nil }

func (a *alteredIDs) Altered(_ string, ids [][]byte) {
	for _, id := range ids {
		*a = append(*a, string(id))
	}
}

// amendingDecoder reads a publication with updates. The column raw is not published.
func amendingDecoder(t *testing.T) *Decoder {
	t.Helper()
	d := NewDecoder(Config{
		Tables: []pgsql.Table{{Schema: "public", Name: "outbox"}}, Logger: zap.NewNop(), HasUpdates: true, Updates: new(alteredIDs),
		Amending: database.Amending{Hold: testHold, Columns: func(*source.Table) database.EventColumns {
			return database.EventColumns{ID: "id", Payload: "payload", Published: []string{"id", "key", "payload"}}
		}},
	})
	require.NoError(t, "describe the table", d.Decode(wiretest.Relation(1, "public", "outbox", wiretest.OutboxColumns...), false))
	return d
}

// updateTo returns an Update message without an old tuple.
func updateTo(values ...any) wiretest.Message {
	m := wiretest.Insert(1, values...)
	m[0] = msgUpdate
	return m
}

// receive decodes messages as a stream does. It also takes the batches after every pause messages, as when it has to
// wait for the server.
func receive(d *Decoder, pause int, messages []wiretest.Message) (batches []source.Batch, _ error) {
	for i, m := range messages {
		if err := d.Decode(slices.Clone(m), false); err != nil {
			return batches, err
		}
		if d.Full() || i%pause == 0 || i == len(messages)-1 {
			for b, _, ok := d.NextBatch(); ok; b, _, ok = d.NextBatch() {
				batches = append(batches, b)
			}
		}
	}
	return batches, nil
}

//test:tier norace
func TestUpdatesReachTheRowsOfALargeTransaction(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ rows, bytes int }{{testHold / 100, 10}, {100, testHold / 40}, {3, testHold}} {
		payload := strings.Repeat("x", c.bytes)
		messages := []wiretest.Message{wiretest.Begin(1), wiretest.Insert(1, "-1", "k", payload, nil), wiretest.Commit(1, 2), wiretest.Begin(3)}
		for id := range c.rows {
			messages = append(messages, wiretest.Insert(1, strconv.Itoa(id), "unnamed", payload, nil), updateTo(strconv.Itoa(id), "k", wiretest.Unchanged, nil))
		}
		messages = append(messages, updateTo("0", "k", payload, `\x01`), wiretest.Commit(3, 4))

		batches, err := receive(amendingDecoder(t), 7, messages)
		require.NoError(t, "decode", err)
		next := -1
		for i, b := range batches {
			expect.AtMost(t, "rows in a batch", len(b.Rows), batchRows)
			expect.Equal(t, "the batch has a position", b.Position != "", i == 0 || i == len(batches)-1)
			for _, row := range b.Rows {
				require.Equal(t, "the id", string(row.Values[0].Data), strconv.Itoa(next))
				require.Equal(t, "the key", string(row.Values[1].Data), "k")
				require.Equal(t, "bytes of the payload", len(row.Values[2].Data), c.bytes)
				next++
			}
		}
		expect.Equal(t, "rows", next, c.rows)
		last := batches[len(batches)-1]
		expect.Equal(t, "the position after the last row", last.At(len(last.Rows)), last.Position)
	}
}

// Neither the transaction before it nor the pace of the server decides which rows an update reaches.
//
//test:tier norace
func TestEveryReadStopsAtTheSameUpdate(t *testing.T) {
	t.Parallel()
	payload := strings.Repeat("x", 20_000)
	large := []wiretest.Message{wiretest.Begin(3)}
	for id := range 500 {
		large = append(large, wiretest.Insert(1, strconv.Itoa(id), "k", payload, nil))
	}
	for id := 499; id >= 0; id-- {
		large = append(large, updateTo(strconv.Itoa(id), "other", wiretest.Unchanged, nil))
	}
	large = append(large, wiretest.Insert(1, "500", "k", payload, nil), updateTo("500", "other", payload, nil), wiretest.Commit(3, 4))

	outcomes := map[string]bool{}
	for earlier := range 8 {
		var messages []wiretest.Message
		for range earlier {
			messages = append(messages, wiretest.Begin(1), wiretest.Insert(1, "-1", "k", payload, nil), wiretest.Commit(1, 2))
		}
		d := amendingDecoder(t)
		batches, err := receive(d, 1+10*earlier, append(messages, large...))
		require.Fault(t, err, fault.CodePublicationLost)
		_, _, more := d.NextBatch()
		expect.Equal(t, "rows follow the stop", more, false)

		var left []string
		for _, b := range batches {
			for _, row := range b.Rows {
				left = append(left, string(row.Values[0].Data))
			}
		}
		slices.Reverse(left)
		expect.Equal(t, "the altered rows", fmt.Sprint(*d.watcher.(*alteredIDs)), fmt.Sprint(left[:len(left)-earlier]))
		outcomes[left[0]] = true
	}
	expect.Equal(t, "different numbers of rows that had left", len(outcomes), 1)
}

func TestUpdateWithAnOldTuple(t *testing.T) {
	t.Parallel()
	const header = 1 + 4 // the type and the relation
	for _, c := range []struct {
		kind byte
		old  []any
	}{
		{tupleKey, []any{"1", nil, nil, nil}},
		{tupleOld, []any{"1", "k", "{}", `\x01`}},
		{tupleOld, []any{"1", nil, nil, nil}}, // only the partition's parent has REPLICA IDENTITY FULL
		{tupleOld, []any{nil, nil, nil, `\x01`}},
	} {
		update := updateTo(c.old...)
		update[header] = c.kind
		update = append(update, updateTo("2", "k", "two", `\x01`)[header:]...)
		batches, err := receive(amendingDecoder(t), 100, []wiretest.Message{wiretest.Begin(1), wiretest.Insert(1, "1", "k", "{}", `\x01`), update, wiretest.Commit(1, 2)})
		require.NoError(t, "decode", err)
		values := batches[0].Rows[0].Values
		expect.Equal(t, "the id and the payload", string(values[0].Data)+" "+string(values[2].Data), "2 two")
	}
}

//test:tier norace
func TestHoldsAsManyRowsAsFit(t *testing.T) {
	t.Parallel()
	const rows = 25_000
	messages := []wiretest.Message{wiretest.Begin(1)}
	for id := range rows {
		messages = append(messages, wiretest.Insert(1, strconv.Itoa(id), "k", "{}", nil))
	}
	d := amendingDecoder(t)
	d.batch.holdBytes = 2 * testHold
	batches, err := receive(d, 100, append(messages, updateTo("0", "k", "one", nil), wiretest.Commit(1, 2)))
	require.NoError(t, "decode", err)
	expect.Equal(t, "the first payload", string(batches[0].Rows[0].Values[2].Data), "one")
}
