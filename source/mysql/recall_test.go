package mysql

import (
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
)

// Of what stands in a file, what was prepared last and not decided is found at its first event, compressed or not.
func TestLookForPrepared(t *testing.T) {
	t.Parallel()
	for name, kind := range map[string]Position{"GTIDs": byGTID, "file": inFile, "MariaDB": mariadb} {
		s := newScript(kind)
		s.plain(1)
		s.prepare('a', 2)
		s.decide('a', "COMMIT")
		s.prepare('b', 3)
		s.decide('b', "ROLLBACK")
		s.prepare('c', 4)
		s.prepare('d', 5)
		s.decide('d', "COMMIT")
		s.prepare('d', 6)
		want := map[byte]uint64{'c': s.groups[len(s.groups)-4].from, 'd': s.groups[len(s.groups)-1].from}
		s.begin(mariaPrepared)
		s.add(s.query("XA START "+XAName('e')), s.XAPrepare('e', 1))
		if !kind.MariaDB {
			s.begin(0)
			want['f'] = s.groups[len(s.groups)-1].from
			s.add(s.payload(0, (&Log{}).query("XA START "+XAName('f')), (&Log{}).OutboxInsert(7), (&Log{}).XAPrepare('f', 0)))
			s.begin(0)
			s.add(s.payload(0, (&Log{}).query("BEGIN"), (&Log{}).OutboxInsert(8), (&Log{}).XID()))
		}
		x, found := PreparedScanner(Coordinates__b{"binlog.000001", s.Offset})
		for _, g := range s.groups {
			for _, b := range g.events {
				e, err := ParseEvent(b, false)
				if err == nil && x.Wants(e.Type) {
					err = x.Handle(e)
				} else {
					x.At.Offset = NextOffset(x.At.Offset, e)
				}
				if err != nil {
					t.Fatal(err)
				}
			}
		}
		if len(found) != len(want) {
			t.Errorf("%s: found %v", name, found)
		}
		for xid, from := range want {
			if at := found[strings.ToLower(XAName(xid))]; at.Offset != from {
				t.Errorf("%s: %c is found at %s, and begins at %d", name, xid, at, from)
			}
		}
	}
}

// What was prepared before the log was read is asked for once it is committed, and never for what was read. Where nothing
// can tell of its rows any more, that is a loss, with a way on.
func TestDecodeRecalls(t *testing.T) {
	t.Parallel()
	for name, kind := range map[string]Position{"GTIDs": byGTID, "file": inFile, "MariaDB": mariadb} {
		s := newScript(kind)
		s.begin(mariaPrepared)
		s.add(s.query("XA END "+XAName('a')), s.XAPrepare('a', 0)) // of others
		s.decide('a', "COMMIT")
		s.prepare('b', 1)
		s.decide('b', "COMMIT")
		s.decide('c', "ROLLBACK")
		d := testDecoder(kind)
		var asked []string
		d.recall = func(id string, _ Coordinates__b) (*PreparedXA, error) {
			asked = append(asked, id)
			return nil, ErrPrepareNotFound
		}
		mustFeed(t, d, s.from(t, kind)...)
		if got, _ := ids(t, d); !slices.Equal(got, []string{"1"}) || asked != nil {
			t.Errorf("%s: rows %v, asked for %v", name, got, asked)
		}
		before := len(s.groups)
		s.decide('d', "COMMIT")
		err := feed(d, s.groups[before].events...)
		if f := fault.As(err); f == nil || f.Code != fault.CodePositionLost || !strings.Contains(f.Fix, "checkpoint set --to") {
			t.Errorf("%s: %v", name, err)
		}
		if !slices.Equal(asked, []string{strings.ToLower(XAName('d'))}) {
			t.Errorf("%s: asked for %v", name, asked)
		}
	}
}
