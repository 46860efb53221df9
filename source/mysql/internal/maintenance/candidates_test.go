package maintenance

import (
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
	_ "time/tzdata" // the machine may have no zones

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// scanRows is a part of the query that lists candidates.
const scanRows = "SELECT `id`, CRC32"

// listed returns a row of a scan in the order of the id, which is the key.
func listed(id int, age time.Duration) row {
	return row{id, 10 + id, noon.Add(-age).UnixMicro(), id, id}
}

func wantKeys(t *testing.T, page database.CandidatePage, want ...string) {
	t.Helper()
	var keys []string
	for _, c := range page.Rows {
		keys = append(keys, c.Key)
	}
	if !slices.Equal(keys, want) {
		t.Errorf("the candidates have the keys %q, want %q", keys, want)
	}
}

func TestCandidatesAreTheRowsThatAreOldEnough(t *testing.T) {
	s := newServer(t)
	undated := row{3, 13, nil, 3, 3}
	s.on(scanRows, rows(listed(1, time.Hour-time.Microsecond), listed(2, time.Hour), undated))

	page, err := s.table().Candidates(t.Context(), database.CandidateQuery{OlderThan: time.Hour, Limit: 10})
	must(t, err)
	want := []database.Candidate{{ID: []byte("2"), Created: noon.Add(-time.Hour), Key: "2", Fingerprint: 12}}
	if !reflect.DeepEqual(page.Rows, want) {
		t.Errorf("the candidates are %+v, want %+v", page.Rows, want)
	}
	if !page.Done {
		t.Error("the scan is not done at the end of the table")
	}
}

func TestCandidatesContinueAfterThePreviousPage(t *testing.T) {
	s := newServer(t)
	table := s.table()
	s.on(scanRows, rows(listed(1, 0), listed(2, 0)), rows(listed(2, 0)))

	q := database.CandidateQuery{Partition: "p1", Limit: 1}
	page, err := table.Candidates(t.Context(), q)
	must(t, err)
	wantKeys(t, page, "1")
	q.After = page.Next
	page, err = table.Candidates(t.Context(), q)
	must(t, err)
	wantKeys(t, page, "2")

	const scan = "SELECT `id`, " + checksumSQL + ", " + createdSQL + ", `id`, `id` FROM `shop`.`outbox` PARTITION (`p1`) FORCE INDEX (`PRIMARY`) WHERE "
	s.wantSent(scan+"`id` IS NOT NULL ORDER BY `id` LIMIT 500", scan+"`id` > 1 ORDER BY `id` LIMIT 500")

	s.outbox.index(unique("PRIMARY", "id", "created_at"))
	if _, err := s.table().Candidates(t.Context(), q); err == nil {
		t.Error("a cursor of the former key was accepted")
	}
}

func TestCandidatesRefuseTheMarkerOfAnotherTable(t *testing.T) {
	s := newServer(t)
	s.tables["other"] = newDefinition()
	q := database.CandidateQuery{Unmarked: s.marker(), Limit: 10}
	s.config.Tables = inShop("other")
	if _, err := s.table().Candidates(t.Context(), q); err == nil {
		t.Error("the marker of another table was accepted")
	}
}

func TestCandidatesReportErrors(t *testing.T) {
	for _, test := range []struct {
		name, statement string
		reply           reply
		want            error
	}{
		{"the time is unknown", "NOW(6)", broken, errBroken},
		{"the scan fails", scanRows, broken, errBroken},
		{"the partition is gone", scanRows, refusal(mysql.ER_UNKNOWN_PARTITION), database.ErrPartitionChanged},
	} {
		t.Run(test.name, func(t *testing.T) {
			s := newServer(t)
			s.on(test.statement, test.reply)
			_, err := s.table().Candidates(t.Context(), database.CandidateQuery{OlderThan: time.Hour, Limit: 1})
			wantError(t, err, test.want)
		})
	}
}

func TestATableWithoutCreationTimesHasNoOldRows(t *testing.T) {
	s := newServer(t)
	s.outbox.drop("created_at")
	s.outbox.drop("published_at")
	table := s.table()
	_, err := table.Candidates(t.Context(), database.CandidateQuery{OlderThan: time.Hour, Limit: 1})
	wantFault(t, err, fault.CodeTableUnusable, "no creation time column")

	s.on("SELECT `id`, CRC32(CONCAT_WS(' ', CAST(`id` AS BINARY))), NULL,", rows(row{1, 11, nil, 1, 1}))
	page, err := table.Candidates(t.Context(), database.CandidateQuery{Limit: 1})
	must(t, err)
	wantKeys(t, page, "1")
}

func TestAgeIsMeasuredInTheZoneOfTheColumn(t *testing.T) {
	west := time.FixedZone("west", -5*60*60)
	for _, test := range []struct {
		name, dataType string
		zone           *time.Location
		want           []string
	}{
		{"a TIMESTAMP is in UTC", "timestamp", nil, []string{"1", "2", "3"}},
		{"a TIMESTAMP ignores the configured zone", "timestamp", west, []string{"1", "2", "3"}},
		{"a DATETIME may be in the server's zone", "datetime", nil, []string{"1", "2"}},
		{"a DATETIME is in the configured zone", "datetime", west, []string{"1"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			s := newServer(t)
			s.outbox.add("created_at", test.dataType)
			s.config.ColumnZone = func(*source.Table) *time.Location { return test.zone }
			s.on("LEAST(NOW(6), CONVERT_TZ(NOW(6), '+00:00', @@global.time_zone))", rows(row{noon.Add(-2 * time.Hour).UnixMicro()}))
			s.on(scanRows, rows(listed(1, 6*time.Hour), listed(2, 3*time.Hour), listed(3, time.Hour), listed(4, 0)))

			page, err := s.table().Candidates(t.Context(), database.CandidateQuery{OlderThan: time.Hour, Limit: 10})
			must(t, err)
			wantKeys(t, page, test.want...)
		})
	}
}

func TestAgeIsMeasuredWithTheOffsetAtTheCutoff(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	must(t, err)
	s := newServer(t)
	s.outbox.add("created_at", "datetime")
	s.config.ColumnZone = func(*source.Table) *time.Location { return berlin }

	// The cutoff is noon UTC in January, which was 13:00 in Berlin. With July's offset it would be 14:00.
	const age = 180 * 24 * time.Hour
	s.on(scanRows, rows(listed(1, age-time.Hour), listed(2, age-90*time.Minute)))
	page, err := s.table().Candidates(t.Context(), database.CandidateQuery{OlderThan: age, Limit: 10})
	must(t, err)
	wantKeys(t, page, "1")
}

func TestAScanPrefersAnIndexInOrderOfAge(t *testing.T) {
	byKey := func(columns ...string) func(*definition) {
		return func(d *definition) { d.index(unique("PRIMARY", columns...)) }
	}
	byUUIDAnd := func(columns ...string) func(*definition) {
		return func(d *definition) { d.index(unique("PRIMARY", "uuid"), nonUnique("other", columns...)) }
	}
	for _, test := range []struct {
		name         string
		change       func(*definition)
		index, order string
		byAge        bool
		advisesIndex bool
	}{
		{"a counter", byKey("id", "uuid"), "PRIMARY", "`id`, `uuid`", true, false},
		{"the creation time", byKey("created_at", "uuid"), "PRIMARY", "`created_at`, `uuid`", true, false},
		{"an integer", byKey("number"), "PRIMARY", "`number`", true, false},
		{"an integer and a time", byKey("number", "created_at"), "PRIMARY", "`number`, `created_at`", true, false},
		{"an integer and a UUID", byKey("number", "uuid"), "PRIMARY", "`number`, `uuid`", false, true},
		{"a UUID", byKey("uuid"), "PRIMARY", "`uuid`", false, true},
		{"an index on the creation time", byUUIDAnd("created_at"), "other", "`created_at`, `uuid`", true, false},
		{"an index on a counter", byUUIDAnd("id"), "other", "`id`, `uuid`", true, false},
		{"an index on another column", byUUIDAnd("number"), "PRIMARY", "`uuid`", false, true},
		{"an index with a further column", byUUIDAnd("created_at", "number"), "PRIMARY", "`uuid`", false, true},
		{"an index on a part of the key", func(d *definition) {
			d.index(unique("PRIMARY", "uuid", "created_at"), nonUnique("other", "created_at"))
		}, "other", "`created_at`, `uuid`", true, false},
		{"a key that other indexes do not contain", func(d *definition) {
			d.add("ratio", "float")
			d.index(unique("PRIMARY", "ratio"), unique("by_uuid", "uuid"), nonUnique("other", "created_at"))
		}, "by_uuid", "`uuid`", false, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			s := newServer(t)
			s.outbox.add("uuid", "char")
			s.outbox.add("number", "bigint")
			test.change(s.outbox)
			table := s.table()

			page, err := table.Candidates(t.Context(), database.CandidateQuery{OlderThan: time.Hour, StopAtYoung: true, Limit: 1})
			must(t, err)
			scan := s.sentWith(scanRows)[0]
			if !strings.Contains(scan, "FORCE INDEX (`"+test.index+"`)") || !strings.Contains(scan, "ORDER BY "+test.order+" LIMIT") {
				t.Errorf("the scan is %s, want the index %s and the order %s", scan, test.index, test.order)
			}
			if page.Resumable != test.byAge {
				t.Errorf("the scan is resumable: %t, want %t", page.Resumable, test.byAge)
			}
			if advice := table.MissingAgeIndex(); (advice != "") != test.advisesIndex {
				t.Errorf("the advice is %q, want some: %t", advice, test.advisesIndex)
			}
		})
	}
}
