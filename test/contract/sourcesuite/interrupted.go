package sourcesuite

import (
	"context"
	"fmt"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
)

// Cuts returns the numbers of bytes after which to cut an exchange of total bytes. They are closer together towards
// its end, because logging in takes many bytes but is one step.
func Cuts(total int64) (after []int64) {
	n := int64(12)
	if harness.Long() {
		n = 100
	}
	// The distance from the last byte grows with the square of i.
	for i := range n {
		after = append(after, total-1-total*i*i/(n*n))
	}
	return after
}

// FirstStartContinuesAfterACut ends all sessions at many points of a first start. The next attempt, alternately by the
// same process and by another, must publish the right rows and report the others. reset removes what a start has
// created on the server.
func FirstStartContinuesAfterACut(t *testing.T, backend Backend, reset func(Subject)) {
	d := backend(t, keyedColumns)
	proxy := Proxy(t, d.Addr)
	for _, c := range []struct {
		mode      source.Start
		where     string
		leftOut   string // of the ids 1 to 3, as Members describes them
		published []string
	}{
		{source.StartAuto, "", "nnn", []string{"4"}},
		{source.StartNow, "", "yyy", []string{"4"}},
		{source.StartSnapshot, "", "nnn", []string{"1", "2", "3", "4"}},
		{source.StartSnapshot, "published = 0", "ynn", []string{"2", "3", "4"}},
	} {
		// attempt cuts the first call of Begin once it has sent after bytes, or never if after is negative.
		// It returns the number of bytes that this call has sent.
		attempt := func(t *testing.T, after int64, sameProcess bool) int64 {
			reset(d)
			exec(t, d.SQL, "DELETE FROM outbox")
			if c.mode != source.StartAuto {
				exec(t, d.SQL, "INSERT INTO outbox (id, published) VALUES (1, 1), (2, 0), (3, 0)")
			}
			ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
			defer cancel()

			options := Options{Addr: proxy.Addr(), Where: c.where, Columns: EventColumns}
			s := d.New(t, options)
			lease := Acquire(t, s)
			before := proxy.Forwarded(faultproxy.ToServer)
			proxy.CutAfter(faultproxy.ToServer, after)
			at, err := s.Begin(ctx, database.First{Mode: c.mode})
			sent := proxy.Forwarded(faultproxy.ToServer) - before
			proxy.Heal()
			_ = lease.Release(ctx)

			if err != nil && !sameProcess {
				s = d.New(t, options)
			}
			Acquire(t, s)
			harness.Eventually(t, "the first start succeeds", func() bool {
				if err != nil {
					at, err = s.Begin(ctx, database.First{Mode: c.mode, Intended: true})
					RequireNoFault(t, err)
				}
				return err == nil
			})

			start := OnlyStart(t, s, "outbox")
			// A process that adopts another one's slot may be unable to tell which rows preceded it.
			adoptedSlot := start.Unknown && c.mode == source.StartNow && !sameProcess
			if !adoptedSlot {
				expect.Equal(t, "left out", Members(start.LeftOut, 3), c.leftOut)
				expect.Equal(t, "the start is unknown", start.Unknown, false)
			}

			exec(t, d.SQL, "INSERT INTO outbox (id, published) VALUES (4, 0)")
			rows, _ := Follow(t, s, at, len(c.published), nil)
			Same(t, "published", rows["outbox"], c.published)
			return sent
		}
		name := fmt.Sprintf("%s where %q", c.mode, c.where)
		var total int64
		t.Run(name, func(t *testing.T) { total = attempt(t, -1, true) })
		for i, after := range Cuts(total) {
			sameProcess := i%2 == 1
			t.Run(fmt.Sprintf("%s, cut after %d bytes", name, after), func(t *testing.T) {
				attempt(t, after, sameProcess)
			})
		}
	}
}

// RequireNoFault stops the test if err would stop the connector.
func RequireNoFault(t testing.TB, err error) {
	t.Helper()
	if fault.As(err) != nil {
		t.Fatalf("it does not continue: %v", err)
	}
}
