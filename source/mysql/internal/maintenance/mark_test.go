package maintenance

import (
	"fmt"
	"reflect"
	"testing"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/maintain"
)

// marker returns a marker that sets published_at, in a table whose events are built from payload.
func (s *server) marker() *marker {
	s.t.Helper()
	m, err := s.table().Marker(s.t.Context(), "published_at = now()", []string{"payload"})
	must(s.t, err)
	s.sent = nil
	return m.(*marker)
}

func update(where string) string {
	return "UPDATE " + outboxByKey + " SET `published_at` = (now()) WHERE " + where + " AND (`published_at` IS NULL) LIMIT 4294967295"
}

func ids(numbers ...int) (ids [][]byte) {
	for _, n := range numbers {
		ids = append(ids, fmt.Append(nil, n))
	}
	return ids
}

func wantMarked(t *testing.T, got, want database.MarkResult) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("marked %d, locked %s, missing %s; want %d, %s, %s", got.Marked, got.Locked, got.Missing, want.Marked, want.Locked, want.Missing)
	}
}

func isOriginal(_ []byte, row *source.Row) bool {
	return string(row.Values[row.Table.Column("payload")].Data) == "original"
}

func TestMarkUpdatesTheRowsThatItLockedAndAccountsForTheOthers(t *testing.T) {
	s := newServer(t)
	m := s.marker()
	s.on("SELECT `id`, (`published_at` IS NULL)", rows(row{2, 0}, row{3, 1})) // 2 is marked, and 3 is not
	s.on("FOR UPDATE", rows(row{1, 11, 1, "original"}))

	result, err := m.Mark(t.Context(), ids(1, 2, 3, 4), acceptAll)
	must(t, err)
	wantMarked(t, result, database.MarkResult{Marked: 1, Locked: ids(3), Missing: ids(4)})
	s.wantSent(
		begin,
		"SELECT `id`, "+checksumSQL+", `id`, `payload` FROM "+outboxByKey+" WHERE `id` IN (1, 2, 3, 4) AND (`published_at` IS NULL) FOR UPDATE SKIP LOCKED",
		"SET time_zone = @@global.time_zone",
		update("`id` IN (1)"),
		commit,
		"SELECT `id`, (`published_at` IS NULL) FROM "+outboxByKey+" WHERE `id` IN (2, 3, 4)",
	)
}

func TestMarkTakesFourStatementsOnAServerInUTC(t *testing.T) {
	s := newServer(t)
	s.zone = "UTC"
	m := s.marker()
	s.on("FOR UPDATE", rows(row{1, 11, 1, "original"}))

	_, err := m.Mark(t.Context(), ids(1), acceptAll)
	must(t, err)
	if len(s.sent) != 4 {
		t.Errorf("the statements are %q, want 4", s.sent)
	}
}

func TestMarkIfLeavesRefusedRows(t *testing.T) {
	for _, test := range []struct {
		name   string
		key    []string
		locked []row // the id, fingerprint, key and payload of each
		want   []string
	}{
		{"one of two", []string{"id"}, []row{{1, 11, 1, "altered"}, {2, 12, 2, "original"}}, []string{update("`id` IN (2)")}},
		{"both", []string{"id"}, []row{{1, 11, 1, "altered"}, {2, 12, 2, "altered"}}, nil},
		{
			"one with the id of an accepted row", []string{"id", "shard"},
			[]row{{1, 11, 1, 7, "altered"}, {1, 11, 1, 8, "original"}, {2, 12, 2, 7, "altered"}},
			[]string{update("`id` IN (1) AND (`id` = 1 AND `shard` = 8)")},
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			s := newServer(t)
			s.outbox.add("shard", "int")
			s.outbox.index(unique("PRIMARY", test.key...))
			m := s.marker()
			s.on("FOR UPDATE", rows(test.locked...))

			result, err := m.Mark(t.Context(), ids(1, 2), isOriginal)
			must(t, err)
			wantMarked(t, result, database.MarkResult{Marked: len(test.want)})
			s.wantSentWith(" SET ", test.want...)
		})
	}
}

func TestMarkOfNoRowsSendsNothing(t *testing.T) {
	s := newServer(t)
	_, err := s.marker().Mark(t.Context(), nil, acceptAll)
	must(t, err)
	s.wantSent()
}

func TestMarkSplitsManyIDsWithinOneTransaction(t *testing.T) {
	s := newServer(t)
	s.outbox.add("shard", "int")
	s.outbox.index(unique("PRIMARY", "id", "shard"))
	m := s.marker()
	var many [][]byte
	for i := range 2001 {
		many = append(many, ids(i)...)
	}
	s.on("FOR UPDATE", rows(row{1, 11, 1, 7, ""}), rows(), rows(row{2000, 12, 2000, 7, ""}))

	_, err := m.Mark(t.Context(), many, acceptAll)
	must(t, err)
	s.wantSentWith(" SET ", update("`id` IN (1) AND (`id` = 1 AND `shard` = 7)"), update("`id` IN (2000) AND (`id` = 2000 AND `shard` = 7)"))
	s.wantSentWith(commit, commit)
}

func TestMarkRollsBackAndCountsNothingAfterAnError(t *testing.T) {
	for _, statement := range []string{"FOR UPDATE", "@@global.time_zone", " SET `published_at`", commit} {
		t.Run(statement, func(t *testing.T) {
			s := newServer(t)
			m := s.marker()
			s.on("FOR UPDATE", rows(row{1, 11, 1, ""}))
			s.on(statement, refusal(mysql.ER_LOCK_WAIT_TIMEOUT), reply{})

			result, err := m.Mark(t.Context(), ids(1), acceptAll)
			wantError(t, err, database.ErrLockTimeout)
			wantMarked(t, result, database.MarkResult{})
			s.wantReleased("ROLLBACK")
		})
	}
}

func TestMarkClosesAConnectionThatCannotReturnToUTC(t *testing.T) {
	s := newServer(t)
	m := s.marker()
	s.on("FOR UPDATE", rows(row{1, 11, 1, ""}))
	s.on(commit, broken)
	_, err := m.Mark(t.Context(), ids(1), acceptAll)
	wantError(t, err, errBroken)
	if !s.closed {
		t.Error("the connection is open")
	}
}

func TestMarkerRefusesAnAssignmentThatWouldHarmTheRows(t *testing.T) {
	const indistinct = "does not distinguish the marked rows"
	for assignment, says := range map[string]string{
		"id = 1":             maintain.ProtectedMapped,
		"payload = ''":       maintain.ProtectedMapped,
		"region = 1":         maintain.ProtectedPartition,
		"shard = 1":          maintain.ProtectedKey,
		"created_at = now()": maintain.ProtectedCreation,
		"required = now()":   indistinct,
		"defaulted = now()":  indistinct,
	} {
		t.Run(assignment, func(t *testing.T) {
			s := newServer(t)
			s.outbox.add("shard", "int")
			s.outbox.add("region", "int")
			s.outbox.add("required", "datetime").NotNull = true
			s.outbox.add("defaulted", "datetime").hasDefault = true
			s.outbox.index(unique("PRIMARY", "id", "shard"))
			s.outbox.partitioning = "`region`"
			_, err := s.table().Marker(t.Context(), assignment, []string{"payload"})
			wantFault(t, err, fault.CodeConfig, says)
		})
	}
}

func TestMarkerStopsTheServerFromUpdatingAProtectedColumn(t *testing.T) {
	s := newServer(t)
	s.outbox.add("created_at", "timestamp").setOnUpdate = true
	s.outbox.add("updated_at", "timestamp").setOnUpdate = true
	_, err := s.table().Marker(t.Context(), "published_at = now()", nil)
	must(t, err)
	s.wantSentWith("UPDATE", "EXPLAIN UPDATE "+outboxByKey+" SET `published_at` = (now()), `created_at` = `created_at` WHERE FALSE AND (`published_at` IS NULL) LIMIT 4294967295")
}

func TestMarkerNeedsAnIndexThatStartsWithTheID(t *testing.T) {
	s := newServer(t)
	s.outbox.index(unique("PRIMARY", "created_at", "id"))
	_, err := s.table().Marker(t.Context(), "published_at = now()", nil)
	wantFault(t, err, fault.CodeTableUnusable, "ADD INDEX (`id`)")

	s.outbox.index(unique("PRIMARY", "created_at", "id"), nonUnique("by_id", "id"))
	_, err = s.table().Marker(t.Context(), "published_at = now()", nil)
	must(t, err)
	if len(s.sentWith("UPDATE `shop`.`outbox` FORCE INDEX (`by_id`)")) == 0 {
		t.Errorf("the statements %q do not use the index on the id", s.sent)
	}
}

func TestMarkerTellsABadAssignmentFromAMissingPrivilege(t *testing.T) {
	const grant = "GRANT SELECT, UPDATE (`published_at`) ON `shop`.`outbox`"
	for _, test := range []struct {
		refusal    uint16
		code, says string
	}{
		{mysql.ER_BAD_FIELD_ERROR, fault.CodeConfig, "cannot be applied"},
		{mysql.WARN_DATA_TRUNCATED, fault.CodeConfig, "cannot be applied"},
		{mysql.ER_COLUMNACCESS_DENIED_ERROR, fault.CodeGrantMissing, grant},
		{mysql.ER_DBACCESS_DENIED_ERROR, fault.CodeGrantMissing, grant},
	} {
		t.Run(fmt.Sprint(test.refusal), func(t *testing.T) {
			s := newServer(t)
			s.on("EXPLAIN", refusal(test.refusal))
			_, err := s.table().Marker(t.Context(), "published_at = now()", nil)
			wantFault(t, err, test.code, test.says)
		})
	}
}

func acceptAll([]byte, *source.Row) bool { return true }
