package position

import (
	"net/url"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/release/storedtest"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/snapshot"
)

// releasedPositions are the fields of each line of testdata/positions.txt.
var releasedPositions = map[string]Position{
	"pg1": {
		System: "7723309608643803709", Timeline: 1, Database: "test_57381cc4", Slot: "test_57381cc4_outbox",
		Publication: 16420, Fingerprint: "759,public.outbox:16421", LSN: 0x2044ED8,
	},
	"pg2": {
		System: "7723309608643803709", Timeline: 1, Database: "test_acdc258f", Slot: "test_acdc258f_outbox",
		Publication: 16531, Fingerprint: "2099,public.outbox:16532", LSN: 0x3635340,
		Snapshot: &snapshot.Cursor{At: time.Date(2026, 12, 25, 18, 27, 40, 810*1e6, time.UTC), Done: 2000, Tables: []snapshot.Table{
			{Schema: "public", Name: "outbox", Order: []string{"\"id\""}, After: []string{"2676"}, Through: []string{"6813"}},
		}},
	},
	"pg1-without-marks": {System: "7301", Timeline: 3, Database: "odd & name=?", Slot: "orders", Publication: 16400, LSN: 0x1A016B3748},
	"pg2-two-tables": {
		System: "7301", Timeline: 1, Database: "shop", Slot: "orders", Publication: 16400, Fingerprint: "7,a%2Eb.outbox:9+10,public.outbox:8", LSN: 0x10,
		Snapshot: &snapshot.Cursor{At: time.Date(2026, 11, 30, 12, 0, 0, 0, time.UTC), Where: "status <> 'sent'", Tables: []snapshot.Table{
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
		got, err := Parse(source.Position(text))
		if want := releasedPositions[name]; err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: read as %+v (cursor %+v), %v\nwant %+v (cursor %+v)", name, got, got.Snapshot, err, want, want.Snapshot)
		}
		if written := string(got.Encode()); written != text {
			t.Errorf("%s: written back as\n%s, want\n%s", name, written, text)
		}
	}
}

// The release ignores fields that it does not know, so newer ones must leave the version and its fields unchanged.
func TestNewerFieldsKeepPositionsReadable(t *testing.T) {
	t.Parallel()
	split := func(p Position) (string, url.Values) {
		version, query, _ := strings.Cut(string(p.Encode()), "?")
		fields, err := url.ParseQuery(query)
		if err != nil {
			t.Fatal(err)
		}
		return version, fields
	}
	for name, p := range releasedPositions {
		wantVersion, want := split(p)
		p.OIDs, p.Validated, p.InUse = "public.outbox:16389", 0x20, "public.outbox:16389"
		version, got := split(p)
		for _, field := range []string{"oids", "ddl", "validated", "inuse"} {
			delete(got, field)
		}
		if version != wantVersion || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: the release would read %s %v, want %s %v", name, version, got, wantVersion, want)
		}
	}
}

func TestPositionsOfEachReleaseKeepEveryField(t *testing.T) {
	t.Parallel()
	for _, f := range storedtest.All(t) {
		if f.Database != "postgres" {
			continue
		}
		for _, text := range f.LogPositions() {
			got, err := Parse(source.Position(text))
			if written := string(got.Encode()); err != nil || written != text {
				t.Errorf("%s: written back as\n%s, want\n%s\nerror: %v", f, written, text, err)
			}
		}
	}
}
