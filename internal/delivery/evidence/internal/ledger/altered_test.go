package ledger

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source"
)

func TestAlteredRowsAreStoredAsUnverifiedButExcludeNothing(t *testing.T) {
	t.Parallel()
	var l Ledger
	l.Start(source.TableStart{Table: "outbox"})
	l.Alter("outbox", [][]byte{[]byte("7")})
	text := l.Encode()
	expect.Equal(t, "earlier releases see an exclusion", strings.Contains(text, `"kind":"unverified"`), true)

	loaded, err := Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	expect.Equal(t, "row 7 is altered", loaded.LookupAltered("outbox", []byte("7"), time.Time{}), source.Member)
	expect.Equal(t, "row 6 is altered", loaded.LookupAltered("outbox", []byte("6"), time.Time{}), source.NotMember)
	expect.Equal(t, "row 7's exclusion", loaded.Lookup("outbox", []byte("7"), time.Time{}), Match{})
	expect.Equal(t, "encoded again", loaded.Encode(), text)
}

func TestManyAlteredRowsBecomeABound(t *testing.T) {
	t.Parallel()
	var l Ledger
	for i := range 3 * maxAltered {
		l.Alter("serial", [][]byte{fmt.Append(nil, 2*i)})
		l.Alter("text", [][]byte{fmt.Append(nil, "id", i)})
	}
	now := time.Now()
	expect.Equal(t, "the ledger is small", len(l.Encode()) < 1000, true)
	expect.Equal(t, "the first serial id", l.LookupAltered("serial", []byte("0"), now), source.MaybeMember)
	expect.Equal(t, "a later serial id", l.LookupAltered("serial", fmt.Append(nil, 6*maxAltered), now), source.NotMember)
	expect.Equal(t, "the first text id", l.LookupAltered("text", []byte("id0"), now), source.MaybeMember)
	expect.Equal(t, "tomorrow's text id", l.LookupAltered("text", []byte("other"), now.Add(24*time.Hour)), source.NotMember)
}
