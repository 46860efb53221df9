package ledger

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

func TestAlteredRowsAreStoredAsUnverifiedButExcludeNothing(t *testing.T) {
	t.Parallel()
	var l Ledger
	l.Start(database.TableStart{Table: "outbox"})
	l.Alter("outbox", [][]byte{[]byte("7")})
	text := l.EncodeFor(nil)
	expect.Equal(t, "they are stored as an exclusion", strings.Contains(text, `"kind":"unverified"`), true)

	loaded, err := Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	expect.Equal(t, "row 7 is altered", loaded.LookupAltered("outbox", []byte("7"), time.Time{}), source.Member)
	expect.Equal(t, "row 6 is altered", loaded.LookupAltered("outbox", []byte("6"), time.Time{}), source.NotMember)
	expect.Equal(t, "row 7's exclusion", loaded.Lookup("outbox", []byte("7"), time.Time{}), Match{})
	expect.Equal(t, "encoded again", loaded.EncodeFor(nil), text)
}

func TestManyAlteredRowsPutOnlyTheRowsThatWereReadInDoubt(t *testing.T) {
	t.Parallel()
	var l Ledger
	now := time.Now()
	read := func(table string) source.RowSet {
		if table == "serial" {
			return source.RowSet{Partial: true, MaxID: new(int64(1_000_000)), MaxCreated: now}
		}
		return source.RowSet{Partial: true, MaxCreated: now}
	}
	for i := range maxAltered + 1 {
		l.Alter("serial", [][]byte{fmt.Append(nil, 2*i)})
		l.Alter("text", [][]byte{fmt.Append(nil, "id", i)})
	}
	l.BoundAltered(read)
	expect.Equal(t, "the ledger is small", len(l.EncodeFor(nil)) < 1000, true)
	expect.Equal(t, "the first serial id", l.LookupAltered("serial", []byte("0"), now), source.MaybeMember)
	expect.Equal(t, "an id after the altered ones", l.LookupAltered("serial", fmt.Append(nil, 3*maxAltered), now), source.NotMember)
	expect.Equal(t, "the first text id", l.LookupAltered("text", []byte("id0"), now), source.MaybeMember)

	now = now.Add(time.Second)
	l.Alter("text", [][]byte{[]byte("one more")})
	l.BoundAltered(read)
	expect.Equal(t, "a row that was altered later", l.LookupAltered("text", []byte("one more"), now), source.Member)
	expect.Equal(t, "its neighbor", l.LookupAltered("text", []byte("other"), now), source.NotMember)
}
