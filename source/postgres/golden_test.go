package postgres

import (
	"net/url"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/snapshot"
	"github.com/outboxd/outboxd/source"
)

// releasedPositions are the fields of each line of testdata/positions.txt.
var releasedPositions = map[string]place{
	"pg1": {
		system: "7723309608643803709", timeline: 1, database: "test_57381cc4", slot: "test_57381cc4_outbox",
		publication: 16420, marks: "759,public.outbox:16421", lsn: 0x2044ED8,
	},
	"pg2": {
		system: "7723309608643803709", timeline: 1, database: "test_acdc258f", slot: "test_acdc258f_outbox",
		publication: 16531, marks: "2099,public.outbox:16532", lsn: 0x3635340,
		snapshot: &snapshot.Cursor{At: time.Date(2026, 12, 25, 18, 27, 40, 810*1e6, time.UTC), Done: 2000, Tables: []snapshot.Table{
			{Schema: "public", Name: "outbox", Order: []string{"\"id\""}, After: []string{"2676"}, Through: []string{"6813"}},
		}},
	},
	"pg1-without-marks": {system: "7301", timeline: 3, database: "odd & name=?", slot: "orders", publication: 16400, lsn: 0x1A016B3748},
	"pg2-two-tables": {
		system: "7301", timeline: 1, database: "shop", slot: "orders", publication: 16400, marks: "7,a%2Eb.outbox:9+10,public.outbox:8", lsn: 0x10,
		snapshot: &snapshot.Cursor{At: time.Date(2026, 11, 30, 12, 0, 0, 0, time.UTC), Where: "status <> 'sent'", Tables: []snapshot.Table{
			{Schema: "public", Name: "outbox", Order: []string{"created_at", "id"}, Through: []string{"2026-11-30 11:59:59+00", "7"}},
			{Schema: "a.b", Name: "outbox", Order: []string{"id"}, Through: []string{"9"}},
		}},
	},
}

func TestReleasedPositions(t *testing.T) {
	t.Parallel()
	data, err := os.ReadFile("testdata/positions.txt")
	if err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(strings.TrimSpace(string(data)), "\n")
	if len(lines) != len(releasedPositions) {
		t.Errorf("%d fixtures, want %d", len(lines), len(releasedPositions))
	}
	for _, line := range lines {
		name, text, _ := strings.Cut(line, " ")
		got, err := parsePlace(source.Position(text))
		if want := releasedPositions[name]; err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: read as %+v (cursor %+v), %v\nwant %+v (cursor %+v)", name, got, got.snapshot, err, want, want.snapshot)
		}
		if written := string(got.position()); written != text {
			t.Errorf("%s: written back as\n%s, want\n%s", name, written, text)
		}
	}
}

// The release ignores fields that it does not know, so newer ones must leave the version and its fields unchanged.
func TestNewerFieldsKeepPositionsReadable(t *testing.T) {
	t.Parallel()
	split := func(p place) (string, url.Values) {
		version, query, _ := strings.Cut(string(p.position()), "?")
		fields, err := url.ParseQuery(query)
		if err != nil {
			t.Fatal(err)
		}
		return version, fields
	}
	for name, p := range releasedPositions {
		wantVersion, want := split(p)
		p.oids, p.validated, p.inUse = "public.outbox:16389", 0x20, "public.outbox:16389"
		version, got := split(p)
		for _, field := range []string{"oids", "ddl", "validated", "inuse"} {
			delete(got, field)
		}
		if version != wantVersion || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: the release would read %s %v, want %s %v", name, version, got, wantVersion, want)
		}
	}
}
