package maintenance

import (
	"testing"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/database"
)

func (s *server) deleter(archive string) database.Deleter {
	s.t.Helper()
	d, err := s.table().Deleter(s.t.Context(), archive)
	must(s.t, err)
	s.sent = nil
	return d
}

func mysqlDelete(where string) string {
	return "DELETE /*+ INDEX(`outbox` `PRIMARY`) */ FROM `shop`.`outbox` WHERE " + where + " LIMIT 4294967295"
}

func wantDeleted(t *testing.T, deleted, want int) {
	t.Helper()
	if deleted != want {
		t.Errorf("%d rows are reported as deleted, want %d", deleted, want)
	}
}

func TestDeleteLocksRowsAndThenDeletesThemByKey(t *testing.T) {
	const withoutHint = "DELETE FROM `shop`.`outbox` WHERE `id` IN (1, 2) LIMIT 4294967295"
	for _, test := range []struct{ version, lock, delete string }{
		{mysql84, "FOR UPDATE SKIP LOCKED", mysqlDelete("`id` IN (1, 2)")},
		{mariaDB114, "FOR UPDATE SKIP LOCKED", withoutHint},
		{mariaDB105, "FOR UPDATE", withoutHint},
	} {
		t.Run(test.version, func(t *testing.T) {
			s := newServer(t)
			s.version = test.version
			d := s.deleter("")
			s.on("FOR UPDATE", rows(row{1, 1}, row{2, 2}))

			deleted, err := d.Delete(t.Context(), numbered(2))
			must(t, err)
			wantDeleted(t, deleted, 2)
			s.wantSent(
				begin,
				"SELECT "+checksumSQL+", `id` FROM "+outboxByKey+" WHERE `id` IN (1, 2) "+test.lock,
				test.delete,
				commit,
			)
		})
	}
}

func TestDeleteKeepsRowsThatItCannotVouchFor(t *testing.T) {
	for _, test := range []struct {
		name   string
		locked []row // the fingerprint and key of each
		want   []string
	}{
		{"another session has locked row 2", []row{{1, 1}}, []string{mysqlDelete("`id` IN (1)")}},
		{"row 1 was replaced", []row{{99, 1}, {2, 2}}, []string{mysqlDelete("`id` IN (2)")}},
		{"row 1 has the fingerprint of row 2", []row{{2, 1}}, nil},
		{"row 3 was not listed", []row{{0, 3}}, nil},
		{"both rows are gone", nil, nil},
	} {
		t.Run(test.name, func(t *testing.T) {
			s := newServer(t)
			d := s.deleter("")
			s.on("FOR UPDATE", rows(test.locked...))

			deleted, err := d.Delete(t.Context(), numbered(2))
			must(t, err)
			wantDeleted(t, deleted, len(test.want))
			s.wantSentWith("DELETE", test.want...)
			s.wantSentWith(commit, commit)
		})
	}
}

func TestDeleteOfNoRowsSendsNothing(t *testing.T) {
	s := newServer(t)
	_, err := s.deleter("").Delete(t.Context(), nil)
	must(t, err)
	s.wantSent()
}

func TestDeleteNamesEveryColumnOfAListedKey(t *testing.T) {
	s := newServer(t)
	s.outbox.add("region", "varchar")
	s.outbox.index(nonUnique("by_payload", "payload"), unique("by_region", "region", "id"))
	s.on(scanRows, rows(row{1, 11, nil, "eu", 1, "eu", 1}, row{1, 12, nil, "us", 1, "us", 1}))
	page, err := s.table().Candidates(t.Context(), database.CandidateQuery{Limit: 10})
	must(t, err)

	d := s.deleter("")
	s.on("FOR UPDATE", rows(row{11, "eu", 1}, row{12, "us", 1}))
	_, err = d.Delete(t.Context(), page.Rows)
	must(t, err)
	s.wantSentWith("DELETE", "DELETE /*+ INDEX(`outbox` `by_region`) */ FROM `shop`.`outbox` WHERE `region` = 'eu' AND `id` = 1 OR `region` = 'us' AND `id` = 1 LIMIT 4294967295")
}

func TestDeleteOmitsAHintThatWouldEndItsComment(t *testing.T) {
	s := newServer(t)
	s.outbox.index(unique("a*/b", "id"))
	d := s.deleter("")
	s.on("FOR UPDATE", rows(row{1, 1}))
	_, err := d.Delete(t.Context(), numbered(1))
	must(t, err)
	s.wantSentWith("DELETE", "DELETE FROM `shop`.`outbox` WHERE `id` IN (1) LIMIT 4294967295")
}

func TestDeleteSplitsManyKeysWithinOneTransaction(t *testing.T) {
	s := newServer(t)
	d := s.deleter("")
	s.on("FOR UPDATE", rows(row{1, 1}), rows(row{1001, 1001}))

	deleted, err := d.Delete(t.Context(), numbered(1001))
	must(t, err)
	wantDeleted(t, deleted, 2)
	s.wantSentWith("DELETE", mysqlDelete("`id` IN (1)"), mysqlDelete("`id` IN (1001)"))
	s.wantSentWith(commit, commit)
}

func TestDeleteRollsBackAndCountsNothingAfterAnError(t *testing.T) {
	for _, test := range []struct {
		name, statement string
		reply           reply
		want            error
	}{
		{"the transaction does not begin", begin, broken, errBroken},
		{"locking times out", "FOR UPDATE", refusal(mysql.ER_LOCK_WAIT_TIMEOUT), database.ErrLockTimeout},
		{"deleting deadlocks", "DELETE", refusal(mysql.ER_LOCK_DEADLOCK), database.ErrLockTimeout},
		{"the commit fails", commit, broken, errBroken},
	} {
		t.Run(test.name, func(t *testing.T) {
			s := newServer(t)
			d := s.deleter("")
			s.on("FOR UPDATE", rows(row{1, 1}))
			s.on(test.statement, test.reply, reply{})

			deleted, err := d.Delete(t.Context(), numbered(1))
			wantError(t, err, test.want)
			wantDeleted(t, deleted, 0)
			s.wantReleased("ROLLBACK")
		})
	}
}

func TestDeleterChecksPrivilegesWithoutChangingRows(t *testing.T) {
	s := newServer(t)
	table := s.table()
	_, err := table.Deleter(t.Context(), "")
	must(t, err)
	s.wantSentWith("FALSE",
		"EXPLAIN SELECT "+checksumSQL+", `id` FROM "+outboxByKey+" WHERE FALSE FOR UPDATE SKIP LOCKED",
		"EXPLAIN "+mysqlDelete("FALSE"),
	)

	for _, code := range []uint16{mysql.ER_TABLEACCESS_DENIED_ERROR, mysql.ER_DBACCESS_DENIED_ERROR} {
		s.on("EXPLAIN DELETE", refusal(code))
		_, err = table.Deleter(t.Context(), "")
		wantFault(t, err, fault.CodeGrantMissing, "GRANT SELECT, DELETE ON `shop`.`outbox` TO 'janitor'@'%';")
	}
}
