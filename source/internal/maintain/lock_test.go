package maintain

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/source/database"
)

func TestWhenFreeQueuesOnlyBehindBriefTransactions(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		each     time.Duration // the length of the transactions that follow each other on the table
		lockErr  error
		requests int
		want     string
	}{
		"busy application":  {each: 100 * time.Millisecond, requests: 1},
		"one slow moment":   {each: 1200 * time.Millisecond, requests: 1},
		"dump":              {each: time.Hour, want: "in use by session 4711 (pg_dump)"},
		"the lock is taken": {each: time.Millisecond, lockErr: database.ErrLockTimeout, requests: 1, want: "in use by another session"},
	} {
		synctest.Test(t, func(t *testing.T) {
			began, requests := time.Now(), 0
			holders := func() ([]Holder, error) {
				return []Holder{{Transaction: fmt.Sprint(int64(time.Since(began) / c.each)), Session: "4711", Details: []string{"pg_dump", ""}}}, nil
			}
			err := WhenFree(t.Context(), "outbox", holders, func() error { requests++; return c.lockErr })
			if requests != c.requests || errors.Is(err, database.ErrLockTimeout) != (c.want != "") || !strings.Contains(fmt.Sprint(err), c.want) {
				t.Errorf("%s: %d lock requests, error %v", name, requests, err)
			}
		})
	}
}
