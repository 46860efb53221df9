package recovery

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/accountingtest"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/accounting/verify"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/creation"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/sortkey"
)

const day = 24 * time.Hour

// noLetters is an empty dead-letter topic.
type noLetters struct{ Letters }

func (noLetters) Extend(context.Context, []checkpoint.Parked) ([]checkpoint.Parked, error) {
	return nil, nil
}

func (noLetters) Superseded(context.Context, []checkpoint.Parked, func(string, []byte)) error {
	return nil
}

func (noLetters) ReadableEvents(context.Context, func(string, []byte)) error { return nil }

// connectorOf returns a connector without neighbors or an earlier producer.
func connectorOf(w *accountingtest.World) Connector {
	return Connector{
		DB: w, Mappings: &routing.Mappings{}, Store: w.Store, Kafka: w, Letters: noLetters{}, Today: routing.Today(w.Config, nil),
		ACLs:           kafkaconn.Cluster{Brokers: []string{"no address"}}, // so nothing is known to be denied
		CheckOwner:     func(context.Context, source.Position) error { return nil },
		CheckElsewhere: func(context.Context, checkpoint.Checkpoint) error { return nil },
		CreationClocks: func(context.Context) (map[string]creation.Clock, error) { return nil, nil }, // so all are at UTC
		Borrow:         func() {},
		Fence:          func(context.Context) error { return nil },
		Bypassed:       w.Tables().Bypassed,
		Lister:         func(string) (database.TableReader, error) { return w, nil },
		Verify: func(context.Context, verify.Options) (compare.Report, error) {
			return compare.Report{}, errors.ErrUnsupported // no test has a deliberate move
		},
	}
}

func noProgress(string, int64, int64) {}

func automaticJob(w *accountingtest.World) *job {
	return &job{Connector: connectorOf(w), Options: Options{Progress: noProgress}, mode: automaticMode, cfg: w.Config, log: zap.NewNop()}
}

var errPlanned = errors.New("the plan needs no further decision")

// planCommand runs `outboxd recover` up to its confirmation, and returns the number of rows that it would publish.
func planCommand(t *testing.T, w *accountingtest.World, choices Choices) (rows int64, err error) {
	t.Helper()
	confirm := func(r *Report) error {
		rows = r.Rows.toPublish()
		return errPlanned
	}
	_, err = Run(t.Context(), w.Config, connectorOf(w), Options{Choices: choices, Dir: t.TempDir(), Progress: noProgress, Confirm: confirm}, zap.NewNop())
	if errors.Is(err, errPlanned) {
		err = nil
	}
	return rows, err
}

// planAutomatic is planCommand for an automatic recovery. It ends at the new slot, which a World cannot create.
func planAutomatic(t *testing.T, w *accountingtest.World) (rows int64, err error) {
	t.Helper()
	saved, err := w.Store.Load(t.Context())
	must(t, err)
	a := &automaticRun{job: automaticJob(w), failedAt: saved.Position}
	if err = a.underLease(t.Context(), handoverPatience, a.recover); !errors.Is(err, errors.ErrUnsupported) {
		return 0, err
	}
	return a.executor.report.Rows.toPublish(), nil
}

// deliverMonth delivers the ids 1 to 6, two each from 30, 2 and 0 days ago.
func deliverMonth(w *accountingtest.World) {
	for i, age := range []time.Duration{30 * day, 2 * day, 0} {
		w.Age = age
		w.Insert(2*i+1, 2*i+2)
	}
	w.Deliver()
}

// The gap has the rows 11 and 12.
func TestForecastAndAutomaticRecoveryAgree(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		before func(*accountingtest.World)
		stops  string // part of the refusal, or "" if it recovers
	}{
		"the rows stay":          {before: func(*accountingtest.World) {}},
		"the records expire":     {before: (*accountingtest.World).Expire},
		"a job deletes old rows": {before: func(w *accountingtest.World) { w.Delete(1, 2) }},
		"a job, and expiry":      {before: func(w *accountingtest.World) { w.Delete(1, 2); w.Expire() }},
		"all rows are deleted":   {func(w *accountingtest.World) { w.Delete(1, 2, 3, 4, 5, 6) }, "has read is gone"},
		"a young row is deleted": {func(w *accountingtest.World) { w.Delete(5) }, "records in Kafka have no row"},
		"nothing orders rows":    {func(w *accountingtest.World) { w.Key = sortkey.Key{} }, "cannot be put in order"},
		"the key is untested":    {func(w *accountingtest.World) { w.Key.Basis = sortkey.TransactionStart }, "too few delivered events"},
		"records refute the key": {refuteKey, "does not follow the commit order"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := accountingtest.NewWorld(t)
			deliverMonth(w)
			c.before(w)
			forecast, err := predict(t.Context(), w.Config, connectorOf(w), ForecastOptions{ScanBytes: 1 << 30, DryRunTime: time.Hour})
			must(t, err)
			predicted := strings.Join(obstacles(forecast.Obstacles).texts(), "; ")
			if c.stops == "" {
				expect.Equal(t, "forecast", predicted, "")
			} else if !strings.Contains(predicted, c.stops) {
				t.Errorf("the forecast is %q, want it to contain %q", predicted, c.stops)
			}

			w.Insert(11, 12)
			w.LoseLog()
			rows, err := planAutomatic(t, w)
			if c.stops == "" {
				must(t, err)
				expect.Equal(t, "published rows", rows, 2)
			} else if !strings.Contains(fmt.Sprint(err), c.stops) {
				t.Errorf("the recovery's error is %v, want %q", err, c.stops)
			}
		})
	}
}

// refuteKey delivers id 8 before id 7.
func refuteKey(w *accountingtest.World) {
	w.Key.Basis = sortkey.AssignedID
	w.Insert(8, 7)
	w.Deliver()
}

func TestOneRefusalNamesEveryFlag(t *testing.T) {
	t.Parallel()
	w := accountingtest.NewWorld(t)
	deliverMonth(w)
	refuteKey(w)
	w.Delete(6)
	w.Insert(11, 12)
	w.LoseLog()
	_, err := planCommand(t, w, Choices{})
	refusal := fault.As(err)
	if refusal == nil {
		t.Fatalf("error = %v, want a fault", err)
	}
	if want := "`outboxd recover --accept-gap '" + acceptedLoss + "' --allow-reorder "; !strings.Contains(refusal.Fix.String(), want) {
		t.Fatalf("%s: %q does not suggest %s", refusal.Summary(), refusal.Fix, want)
	}
	rows, err := planCommand(t, w, Choices{AcceptGapReason: acceptedLoss, AllowReorder: true})
	must(t, err)
	expect.Equal(t, "rows that the suggested command publishes", rows, 2)
}

func TestValidPositionIsRecoveredOnlyIfRowsBypassedTheLog(t *testing.T) {
	t.Parallel()
	w := accountingtest.NewWorld(t)
	deliverMonth(w)
	for want := range int64(2) {
		rows, err := planCommand(t, w, Choices{})
		must(t, err)
		expect.Equal(t, "published rows", rows, want)
		w.InsertUnlogged(7)
	}
}

// A listing that its caller ends with an error leaves a line in the server's log.
func TestForecastReadsALimitedPartOfALargeTable(t *testing.T) {
	t.Parallel()
	const limit = 2 * probeRows
	w := accountingtest.NewWorld(t)
	for id := range 10 * limit {
		w.Insert(id + 1)
	}
	w.Deliver()
	conn := connectorOf(w)
	db := &unsortedTable{World: w}
	conn.DB = db
	forecast, err := predict(t.Context(), w.Config, conn, ForecastOptions{ScanBytes: limit * rowOverhead})
	must(t, err)
	expect.Equal(t, "unfinished", forecast.Unfinished, true)
	expect.AtMost(t, "listed rows", db.listed, probeRows+limit)
}

// Nothing is published during a recovery, so it must not verify first what it will compare anyway.
func TestKnownLossIsComparedOnce(t *testing.T) {
	t.Parallel()
	w := accountingtest.NewWorld(t)
	deliverMonth(w)
	w.Expire()
	w.Insert(7)
	w.Deliver()
	var found evidence.Incidents
	found.Add(w.Table.String(), "", &database.Candidate{ID: []byte("6")})
	var losses evidence.Losses
	losses.Add(&found)
	must(t, w.Store.SaveLossNote(t.Context(), losses.Encode()))

	rows, err := planCommand(t, w, Choices{AllowReorder: true})
	must(t, err)
	expect.Equal(t, "rows to publish", rows, 1)
	expect.Equal(t, "records read", w.RecordsRead, 1)
}

// unsortedTable counts the rows that ListFirst is asked for.
type unsortedTable struct {
	*accountingtest.World
	listed int
}

func (*unsortedTable) List(_ context.Context, _ database.Listing, _ func([]database.Listed) error) error {
	panic("the listing would sort the table")
}

func (u *unsortedTable) ListFirst(ctx context.Context, columns database.ColumnsFunc, limit int, take func([]database.Listed) error) error {
	u.listed += limit
	return u.World.ListFirst(ctx, columns, limit, take)
}
