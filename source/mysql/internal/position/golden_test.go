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
	"maria1-file": {
		MariaDB: true, File: "binlog.000001", Offset: 718436, LastOffset: 710746, LastCommit: time.UnixMicro(1798223256000000).UTC(),
		GTIDs: "0-20220-128", LastGTID: "0-20220-128", Tables: "test_d5c95c8d.outbox",
	},
	"maria1-gtid": {
		MariaDB: true, ByGTID: true, File: "binlog.000001", Offset: 82516, LastOffset: 77582, LastCommit: time.UnixMicro(1798223253000000).UTC(),
		GTIDs: "0-20220-29", LastGTID: "0-20220-29", Tables: "test_d4dbabf6.outbox",
	},
	"maria2-file": {
		MariaDB: true, File: "binlog.000001", Offset: 11075546,
		GTIDs: "0-20220-1262", Tables: "test_c9d0b25d.outbox",
		Snapshot: &snapshot.Cursor{At: time.Date(2026, 12, 25, 18, 30, 6, 56*1e6, time.UTC), Done: 2000, Tables: []snapshot.Table{
			{Schema: "test_c9d0b25d", Name: "outbox", Order: []string{"`id`"}, After: []string{"2958"}, Through: []string{"7006"}},
		}},
	},
	"maria2-gtid": {
		MariaDB: true, ByGTID: true, File: "binlog.000001", Offset: 5578260,
		GTIDs: "0-20220-607", Tables: "test_ad0c8c22.outbox",
		Snapshot: &snapshot.Cursor{At: time.Date(2026, 12, 25, 18, 27, 41, 321*1e6, time.UTC), Done: 2000, Tables: []snapshot.Table{
			{Schema: "test_ad0c8c22", Name: "outbox", Order: []string{"`id`"}, After: []string{"2744"}, Through: []string{"6822"}},
		}},
	},
	"my1-file": {
		File: "binlog.000001", Offset: 27775, LastOffset: 26628, LastCommit: time.UnixMicro(1798223250975383).UTC(),
		ServerUUID: "9c1fdd74-0090-11f2-92dd-02fc00000001", Tables: "test_3752f577.outbox",
	},
	"my1-gtid": {
		ByGTID: true, File: "binlog.000001", Offset: 53304, LastOffset: 49706, LastCommit: time.UnixMicro(1798223251395276).UTC(),
		GTIDs: "9c1ff78a-0090-11f2-b01b-02fc00000001:1-24", LastGTID: "9c1ff78a-0090-11f2-b01b-02fc00000001:24", Tables: "test_3e1127f1.outbox",
	},
	"my2-file": {
		File: "binlog.000001", Offset: 2213992, LastOffset: 2212807, LastCommit: time.UnixMicro(1798223275688115).UTC(),
		ServerUUID: "9c1fdd74-0090-11f2-92dd-02fc00000001", Tables: "test_4fc19e49.outbox",
		Snapshot: &snapshot.Cursor{At: time.Date(2026, 12, 25, 18, 27, 55, 752*1e6, time.UTC), Done: 2000, Tables: []snapshot.Table{
			{Schema: "test_4fc19e49", Name: "outbox", Order: []string{"`id`"}, After: []string{"2934"}, Through: []string{"7154"}},
		}},
	},
	"my2-gtid": {
		ByGTID: true, File: "binlog.000001", Offset: 3071557,
		GTIDs: "9c1ff78a-0090-11f2-b01b-02fc00000001:1-659", Tables: "test_647ae004.outbox",
		Snapshot: &snapshot.Cursor{At: time.Date(2026, 12, 25, 18, 27, 55, 219*1e6, time.UTC), Done: 2000, Tables: []snapshot.Table{
			{Schema: "test_647ae004", Name: "outbox", Order: []string{"`id`"}, After: []string{"2931"}, Through: []string{"6991"}},
		}},
	},
	"my1-file-without-transaction": {File: "binlog.000002", Offset: 158, FileCreated: 1796042096, ServerUUID: "9c1fdd74-0090-11f2-92dd-02fc00000001"},
	"my1-file-prepared-xa": {
		File: "binlog.000003", Offset: 900, XAFile: "binlog.000002", XAOffset: 412,
		ServerUUID: "9c1fdd74-0090-11f2-92dd-02fc00000001", Tables: "shop.outbox",
	},
	"my1-gtid-tagged": {
		ByGTID: true, GTIDs: "9c1fdd74-0090-11f2-92dd-02fc00000001:1-10:tag:5-7,9c1ff78a-0090-11f2-b01b-02fc00000001:3",
		LastGTID: "9c1fdd74-0090-11f2-92dd-02fc00000001:tag:7", Tables: "shop.outbox",
	},
	"my1-file-filtered":       {File: "binlog.000002", Offset: 158, ServerUUID: "9c1fdd74-0090-11f2-92dd-02fc00000001", Filtered: true, Tables: "shop.outbox"},
	"maria1-gtid-two-domains": {MariaDB: true, ByGTID: true, File: "binlog.000002", Offset: 4096, GTIDs: "0-1-10,5-2-7", LastGTID: "5-2-7", Tables: "shop.outbox"},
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
		p.Renamed, p.Galera = "shop.old", Galera{cluster: "cluster", node: "node", addr: "db:3306", commit: galeraCommit{xid: 7}}
		p.Columns, p.UnrelatedXA = "qlYqUbKKji0FAA", "3k9"
		version, got := split(p)
		for _, field := range []string{"renamed", "columns", "xa", "galera", "node", "addr", "xid", "xidgtid"} {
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
		if f.Database == "postgres" {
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
