package follow

import (
	"context"
	"errors"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// slowTable times out after its first row.
type slowTable struct {
	RowReader
	maxID      *int64
	maxCreated time.Time
}

func (slowTable) HasIDs() bool { return true }

func (slowTable) Scan(_ context.Context, condition string, _ time.Duration, visit func([]byte, time.Time)) error {
	if condition == "selected" {
		visit([]byte("2"), time.Unix(2, 0))
	} else {
		visit([]byte("1"), time.Unix(1, 0))
	}
	return errors.New("timeout")
}

func (s slowTable) MaxID(context.Context, time.Duration) (*int64, error) { return s.maxID, nil }

func (s slowTable) MaxCreated(context.Context, time.Duration) (time.Time, error) {
	return s.maxCreated, nil
}

func TestDescribeFallsBackToBounds(t *testing.T) {
	t.Parallel()
	const yes, no, maybe = source.Member, source.NotMember, source.MaybeMember
	three := int64(3)
	for name, c := range map[string]struct {
		table slowTable
		want  [4]source.Membership // of the rows 1 to 4, created in that order
	}{
		"by id":     {slowTable{maxID: &three}, [4]source.Membership{yes, no, maybe, no}},
		"by time":   {slowTable{maxCreated: time.Unix(3, 0)}, [4]source.Membership{yes, no, maybe, no}},
		"unbounded": {slowTable{}, [4]source.Membership{yes, no, maybe, maybe}},
	} {
		set := DescribeRows(t.Context(), c.table, "outbox", "selected", zap.NewNop())
		for i, want := range c.want {
			if got := set.Contains([]byte{'1' + byte(i)}, time.Unix(int64(i+1), 0)); got != want {
				t.Errorf("%s: row %d has membership %d, want %d", name, i+1, got, want)
			}
		}
	}
}

// unsummarizedTable has more than fewRows rows, and a summary that times out.
type unsummarizedTable struct{ RowReader }

func (unsummarizedTable) HasIDs() bool { return true }

func (unsummarizedTable) HasIntegerIDs() bool { return true }

func (unsummarizedTable) ScanFirst(_ context.Context, n int, _ time.Duration, visit func([]byte, time.Time)) error {
	for id := range n {
		visit([]byte(strconv.Itoa(id)), time.Time{})
	}
	return nil
}

func (unsummarizedTable) Summarize(_ context.Context, deadline time.Time) (source.RowSummary, bool) {
	time.Sleep(time.Until(deadline))
	return source.RowSummary{}, false
}

func (u unsummarizedTable) Scan(ctx context.Context, _ string, limit time.Duration, visit func([]byte, time.Time)) error {
	if limit < time.Second {
		return errors.New("timeout")
	}
	return u.ScanFirst(ctx, 2*fewRows, limit, visit)
}

func TestListingHasItsTimeAfterAFailedSummary(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if set, err := scanLeftOut(t.Context(), unsummarizedTable{}, ""); err != nil || set.IDs.Len() != 2*fewRows {
			t.Errorf("%d ids, error: %v", set.IDs.Len(), err)
		}
	})
}

func TestQueueKeepsTheLastAttempt(t *testing.T) {
	t.Parallel()
	var q Starts
	q.Add(database.TableStart{Table: "a", Unknown: true}, database.TableStart{Table: "b"})
	q.Add(database.TableStart{Table: "a"})
	if starts := q.Take(); len(starts) != 2 || starts[1].Table != "a" || starts[1].Unknown || len(q.Take()) > 0 {
		t.Errorf("%+v", starts)
	}
}

// anonymousTable has no id column, and one row for each creation time.
type anonymousTable struct {
	slowTable
	created []time.Time
}

func (anonymousTable) HasIDs() bool { return false }

func (a anonymousTable) Scan(_ context.Context, _ string, _ time.Duration, visit func([]byte, time.Time)) error {
	for _, at := range a.created {
		visit(nil, at)
	}
	return nil
}

func TestRowsWithoutIDsAreBoundedByTime(t *testing.T) {
	t.Parallel()
	if set := DescribeRows(t.Context(), anonymousTable{}, "outbox", "", zap.NewNop()); !set.Empty() {
		t.Errorf("an empty table has the rows %+v", set)
	}
	set := DescribeRows(t.Context(), anonymousTable{created: []time.Time{time.Unix(2, 0), time.Unix(1, 0)}}, "outbox", "", zap.NewNop())
	if set.Contains([]byte("a"), time.Unix(2, 0)) != source.MaybeMember || set.Contains([]byte("a"), time.Unix(3, 0)) != source.NotMember {
		t.Errorf("set %+v", set)
	}
}
