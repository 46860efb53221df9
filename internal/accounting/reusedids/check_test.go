package reusedids

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/accountingtest"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// sharedTopic adds another producer's records to those of a World.
type sharedTopic struct {
	*accountingtest.World
	old, recent []int // their ids, from before and after the checkpoint
}

func (s sharedTopic) ReadRetained(ctx context.Context, extents []kafkaconn.Extent, visit func(*kafkaconn.Record) error, expired func(kafkaconn.Extent)) error {
	for i, id := range slices.Concat(s.old, s.recent) {
		record := kafkaconn.Record{Topic: extents[0].Topic, Key: []byte("another"), Timestamp: time.Now().Add(-30 * time.Minute)}
		record.Headers = []kafkaconn.Header{{Name: "id", Value: []byte(strconv.Itoa(id))}}
		if i < len(s.old) {
			record.Timestamp = time.Now().Add(-24 * time.Hour)
		}
		if err := visit(&record); err != nil {
			return err
		}
	}
	return s.World.ReadRetained(ctx, extents, visit, expired)
}

// forkedLog gives the rows after the checkpoint another payload than their ids have had before.
type forkedLog struct{ *accountingtest.World }

func (l forkedLog) ScanLog(ctx context.Context, from source.Position, end string, take func([]source.Row) error) error {
	return l.World.ScanLog(ctx, from, end, func(rows []source.Row) error {
		for _, row := range rows {
			row.Values[row.Table.Column("payload")].Data = []byte("after the promotion")
		}
		return take(rows)
	})
}

// unreadableLog has no room for a second reader.
type unreadableLog struct{ *accountingtest.World }

func (unreadableLog) ScanLog(context.Context, source.Position, string, func([]source.Row) error) error {
	return errors.New("all replication slots are in use")
}

func idsFrom(first, last int) (ids []int) {
	for id := first; id <= last; id++ {
		ids = append(ids, id)
	}
	return ids
}

// The checkpoint is after the id 3, and Kafka has the events up to 6.
func TestCheckIDs(t *testing.T) {
	t.Parallel()
	visible := func(id int64) database.IDCounter { return database.IDCounter{Reached: id} }
	hidden := func(id int64) database.IDCounter { return database.IDCounter{Reached: id, Hidden: true} }
	for name, c := range map[string]struct {
		undone, deletesRows, noScan bool
		written                     []int // on the promoted server
		counter                     database.IDCounter
		old, recent                 []int
		stops                       string // a part of the fault
		warns, unknown              bool
	}{
		"a clean promotion":                     {counter: visible(6)},
		"clean, no rows and a hidden counter":   {deletesRows: true, counter: hidden(0)},
		"clean, and the log cannot be read":     {noScan: true, counter: visible(6), unknown: true},
		"clean, and many distant foreign ids":   {counter: visible(6), recent: idsFrom(5000, 6000)},
		"clean, and a producer just ahead":      {counter: visible(6), old: []int{20}, recent: idsFrom(21, 30), warns: true},
		"clean, and a producer that overtakes":  {counter: visible(6), old: []int{1, 2}, recent: idsFrom(3, 30), warns: true},
		"clean, and new rows meet foreign ids":  {counter: visible(8), written: []int{7, 8}, old: []int{7}, recent: []int{8}},
		"undone":                                {undone: true, counter: visible(3), stops: "ids up to 6,"},
		"undone, and a hidden counter":          {undone: true, counter: hidden(3), stops: "ids up to 6,"},
		"undone, and no rows":                   {undone: true, deletesRows: true, counter: visible(3), stops: "ids up to 6,"},
		"undone, no rows and a hidden counter":  {undone: true, deletesRows: true, counter: hidden(0), warns: true},
		"undone, and the log cannot be read":    {undone: true, noScan: true, counter: visible(3), stops: "ids up to 6,"},
		"undone, and distant foreign ids":       {undone: true, counter: visible(3), old: []int{5000}, recent: []int{5001}, stops: "ids up to 6,"},
		"undone, and the counter was raised":    {undone: true, counter: visible(6)},
		"undone, and a row shows it was raised": {undone: true, written: []int{7}, counter: hidden(7)},
		"undone, and used again":                {undone: true, written: idsFrom(4, 7), counter: visible(7), stops: "3 new rows"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			former, promoted := accountingtest.NewWorld(t), accountingtest.NewWorld(t)
			former.Age, promoted.Age = time.Hour, time.Hour
			former.Insert(1, 2, 3)
			former.Deliver()
			saved, err := former.Store.Load(t.Context())
			require.NoError(t, "load the checkpoint", err)
			former.Insert(4, 5, 6)
			former.Deliver()
			if c.undone {
				promoted.Insert(1, 2, 3)
			} else {
				promoted = former
			}
			promoted.Age = 0
			promoted.Insert(c.written...)
			if c.deletesRows {
				promoted.Delete(idsFrom(1, 6)...)
			}

			state, err := evidence.Load(saved)
			require.NoError(t, "load the checkpoint", err)
			core, warnings := observer.New(zap.WarnLevel)
			promoted.Counter = c.counter
			checker := Checker{
				Config: promoted.Config, Log: zap.New(core), State: state, DB: promoted,
				Kafka:  sharedTopic{World: former, old: c.old, recent: c.recent},
				Lister: func(string) (database.TableReader, error) { return promoted, nil },
			}
			if c.undone {
				checker.DB = forkedLog{promoted}
			}
			if c.noScan {
				checker.DB = unreadableLog{promoted}
			}

			err = checker.CheckPosition(t.Context(), saved.Position)
			stopped := fault.Is(err, fault.CodeDiverged)
			if stopped != (c.stops != "") || !strings.Contains(fmt.Sprint(err), c.stops) {
				t.Errorf("error = %v, want a stop with %q", err, c.stops)
			}
			expect.Equal(t, "the check is inconclusive", err != nil && !stopped, c.unknown)
			expect.Equal(t, "it warns", warnings.Len() > 0, c.warns)
		})
	}
}
