package sortkey

import (
	"math"
	"testing"

	"github.com/outboxd/outboxd/source/creation"
)

func TestTrust(t *testing.T) {
	t.Parallel()
	borneOut := Observed{Agreeing: minAgreeing}
	for name, c := range map[string]struct {
		basis    Basis
		byCommit bool
		seen     Observed
		want     Trust
	}{
		"a counter":                            {basis: Counter, want: Consistent},
		"commit times":                         {byCommit: true, want: Proven},
		"a contradicted counter":               {basis: Counter, seen: Observed{Contradicted: true}, want: Refuted},
		"rows that may be copies":              {byCommit: true, seen: Observed{Dispute: MaybeCopied}, want: Refuted},
		"the same, in a table that was in use": {byCommit: true, seen: Observed{Agreeing: 1, Dispute: MaybeCopied}, want: Proven},
		"assigned ids":                         {basis: AssignedID, want: Consistent},
		"disputed ids":                         {basis: AssignedID, seen: Observed{Dispute: Disputed}, want: Refuted},
		"the same, borne out":                  {basis: AssignedID, seen: Observed{Agreeing: minAgreeing, Dispute: Disputed}, want: Consistent},
		"a new table with now()":               {basis: TransactionStart, want: Untested},
		"now(), borne out":                     {basis: TransactionStart, seen: borneOut, want: Consistent},
		"now(), borne out and disputed":        {basis: TransactionStart, seen: Observed{Agreeing: minAgreeing, Dispute: Disputed}, want: Refuted},
		"an insert's time, disputed":           {basis: Time, seen: Observed{Dispute: Disputed}, want: Refuted},
		"the same, borne out by delivered":     {basis: Time, seen: Observed{Agreeing: minAgreeing, Dispute: Disputed}, want: Consistent},
	} {
		got, why := Key{Basis: c.basis}.Trust(c.byCommit, c.seen)
		if got != c.want {
			t.Errorf("%s: trust %d, want %d", name, got, c.want)
		}
		if (why != "") != (got < Consistent) {
			t.Errorf("%s: the reason is %q", name, why)
		}
	}
}

// Kafka has the row with rank 2 before the one with rank 1.
func TestContradicts(t *testing.T) {
	t.Parallel()
	first := Row{Rank: 2, Created: 100, Published: 200, Tx: 7}
	for name, c := range map[string]struct {
		key    Key
		second Row
		want   bool
	}{
		"assigned ids":                     {Key{Basis: AssignedID}, Row{Rank: 1}, true},
		"in order":                         {Key{Basis: AssignedID}, Row{Rank: 3}, false},
		"a counter, overlapping writers":   {Key{Basis: Counter}, Row{Rank: 1, Created: 90, Published: 250}, true},
		"a counter, published much later":  {Key{Basis: Counter}, Row{Rank: 1, Created: 90, Published: 200 + maxLockWait}, false},
		"rewritten with the whole table":   {Key{CommitsFrom: 1, OldestCommit: 301 + commitSkew}, Row{Rank: 3, Published: 300, Committed: 301 + commitSkew}, false},
		"a timestamp from a column":        {Key{CommitsFrom: 1}, Row{Rank: 3, Published: 300, Committed: 301 + commitSkew, ColumnTime: true}, false},
		"a counter, written after":         {Key{Basis: Counter}, Row{Rank: 1, Created: 300}, true},
		"commit times, nearly equal":       {Key{CommitsFrom: 1}, Row{Rank: 1, Published: 201, Tx: 8}, false},
		"commit times, far apart":          {Key{CommitsFrom: 1}, Row{Rank: 1, Published: 201 + commitSkew, Tx: 8}, true},
		"in order, but updated since":      {Key{CommitsFrom: 1}, Row{Rank: 3, Published: 300, Committed: 301 + commitSkew}, true},
		"commit times, in one transaction": {Key{CommitsFrom: 1}, Row{Rank: 1, Published: 200, Tx: 7}, true},
	} {
		if got := c.key.Contradicts(first, c.second); got != c.want {
			t.Errorf("%s: %t", name, got)
		}
	}
}

func TestTransactionIDsWrapAround(t *testing.T) {
	t.Parallel()
	key := Key{Basis: TransactionStart, HasTxIDs: true}
	before, after := Row{Rank: 1, Tx: math.MaxUint32}, Row{Rank: 2, Tx: 3}
	if key.Disputes(before, after) != Undisputed {
		t.Error("the wraparound disputes the order")
	}
	if key.Disputes(after, before) != Disputed {
		t.Error("an earlier transaction does not dispute the order")
	}
}

func TestCommitTimesAndCreationTimesDisagree(t *testing.T) {
	t.Parallel()
	now := 10 * creation.ZoneMargin.Microseconds()
	first := Row{Rank: 1, Created: now, Committed: now}
	backdated := Row{Rank: 2, Created: now - 2*creation.ZoneMargin.Microseconds(), Committed: now + 1}
	for name, c := range map[string]struct {
		key    Key
		second Row
		want   Dispute
	}{
		"a transaction that began earlier":   {Key{Basis: TransactionStart, CommitsFrom: 1}, Row{Rank: 2, Created: now - 1, Committed: now + 1}, Undisputed},
		"a backdated row":                    {Key{Basis: TransactionStart, CommitsFrom: 1}, backdated, MaybeCopied},
		"the same, if updates may be hidden": {Key{Basis: TransactionStart, CommitsFrom: 1, MayHideUpdates: true}, backdated, Disputed},
		"a backdated row with a counter":     {Key{Basis: Counter, HasCommitTimes: true}, backdated, Undisputed},
	} {
		if got := c.key.Disputes(first, c.second); got != c.want {
			t.Errorf("%s: dispute %d, want %d", name, got, c.want)
		}
	}
}

// The row with the lower number has the later commit time.
func TestCommitTimesInDoubtDisputeACounter(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		hidden bool
		delay  int64
		want   Trust
	}{
		"in order":                       {hidden: true, delay: -1, want: Consistent},
		"one transaction":                {hidden: true, want: Consistent},
		"no update is known":             {hidden: true, delay: maxLockWait + 1, want: Refuted},
		"known updates, soon after":      {delay: maxLockWait, want: Refuted},
		"known updates, long afterwards": {delay: maxLockWait + 1, want: Consistent},
	} {
		key := Key{Basis: Counter, CommitsInDoubt: true, MayHideUpdates: c.hidden}
		dispute := key.Disputes(Row{Rank: 1, Committed: 100 + c.delay}, Row{Rank: 2, Committed: 100})
		if got, _ := key.Trust(false, Observed{Agreeing: minAgreeing, Dispute: dispute}); got != c.want {
			t.Errorf("%s: trust %d, want %d", name, got, c.want)
		}
	}
}

func TestUnknownZoneNeedsRecordsThatShowLocalTimes(t *testing.T) {
	t.Parallel()
	for local, want := range map[bool]Trust{false: Consistent, true: Refuted} {
		seen := Observed{Agreeing: minAgreeing, LocalTime: local, Dispute: MaybeInRepeatedHour | Disputed}
		if got, _ := (Key{Basis: Time}).Trust(false, seen); got != want {
			t.Errorf("local times %t: trust %d, want %d", local, got, want)
		}
	}
}
