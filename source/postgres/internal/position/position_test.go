package position

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/snapshot"
)

func TestPositionRoundTrip(t *testing.T) {
	t.Parallel()
	for _, p := range []Position{
		{System: "7301", Timeline: 1, Database: "shop", Slot: "shop_outbox", Publication: 16400, LSN: 0x16B3748},
		{System: "1", Timeline: 2147483647, Database: `odd & name=?;%/`, Slot: "s", Publication: 4294967295, LSN: 1<<64 - 1},
	} {
		got, err := Parse(p.Encode())
		if err != nil || got != p {
			t.Errorf("%+v became %+v, %v", p, got, err)
		}
	}
}

func TestParseRejectsMalformedPositions(t *testing.T) {
	t.Parallel()
	good := string(Position{System: "7", Timeline: 1, Database: "d", Slot: "s", Publication: 2, LSN: 3}.Encode())
	for _, text := range []string{
		"", "pg1", "pg1?", "pg2" + good[3:], "fake:3", good[:len(good)-3],
		"pg1?system=7&timeline=x&database=d&slot=s&publication=2&lsn=0/3",
		"pg1?system=7&timeline=1&database=d&slot=s&publication=-2&lsn=0/3",
		"pg1?system=7&timeline=1&database=d&slot=s&publication=2&lsn=0/0",
		"pg1?system=&timeline=1&database=d&slot=s&publication=2&lsn=0/3",
		"pg1?%zz",
	} {
		if p, err := Parse(source.Position(text)); err == nil {
			t.Errorf("%q was parsed as %+v", text, p)
		}
	}
}

func FuzzPosition(f *testing.F) {
	f.Add(string(Position{System: "7", Timeline: 1, Database: "d", Slot: "s", Publication: 2, LSN: 3}.Encode()))
	f.Fuzz(func(t *testing.T, text string) {
		p, err := Parse(source.Position(text))
		if err != nil {
			return
		}
		again, err := Parse(p.Encode())
		if err != nil || again != p {
			t.Errorf("%q became %+v, then %+v, %v", text, p, again, err)
		}
	})
}

func TestFingerprintRoundTripUnusualNames(t *testing.T) {
	t.Parallel()
	m := Fingerprint{Version: "7", Tables: map[pgsql.Table]string{{Schema: "a.b", Name: "it's"}: "1", {Schema: "a", Name: "b.c"}: "2", {Schema: "a,b:c", Name: `say "hi"`}: "3+4"}}
	if got, err := parseFingerprint(m.String()); err != nil || !reflect.DeepEqual(got, m) {
		t.Errorf("%s: %v, %v", m, got, err)
	}
}

// A position with a cursor survives a round trip, and has a version that older readers reject.
func TestSnapshotPosition(t *testing.T) {
	t.Parallel()
	at := Position{System: "1", Timeline: 1, Database: "d", Slot: "s", Publication: 7, LSN: 0x16B3748}
	at.Snapshot = &snapshot.Cursor{At: time.UnixMilli(1234567890123).UTC(), Where: "a = 'x&y' -- %", Done: 5, Tables: []snapshot.Table{
		{Schema: "public", Name: "Out.box", Order: []string{"id"}, After: []string{"5"}, Through: []string{"日本 &=+"}},
		{Schema: "public", Name: "other", Order: []string{"a", "b"}, Through: []string{"1", ""}},
	}}
	text := at.Encode()
	if !strings.HasPrefix(string(text), "pg2?") || text.Kind() != "pg" {
		t.Errorf("position %s", text)
	}
	got, err := Parse(text)
	if err != nil || !reflect.DeepEqual(got, at) {
		t.Errorf("%+v, %v", got, err)
	}
	if plain := at.WithSnapshot(nil).Encode(); !strings.HasPrefix(string(plain), "pg1?") {
		t.Errorf("position %s", plain)
	}
	for name, damaged := range map[string]string{
		"no cursor": strings.Split(string(text), "&snapshot=")[0],
		"truncated": string(text[:len(text)-10]),
		"no tables": strings.Split(string(text), "&snapshot=")[0] + `&snapshot={"at":"2026-11-30T00:00:00Z","tables":[]}`,
	} {
		if _, err := Parse(source.Position(damaged)); err == nil {
			t.Errorf("%s: no error", name)
		}
	}
}
