package maintenance

import (
	"strings"
	"testing"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/fault"
)

// newArchivingServer returns a server whose table shop.archive is like shop.outbox.
func newArchivingServer(t *testing.T) (s *server, archive *definition) {
	s = newServer(t)
	s.tables["archive"] = newDefinition()
	return s, s.tables["archive"]
}

func TestArchiveReceivesExactlyTheRowsThatAreDeleted(t *testing.T) {
	s, archive := newArchivingServer(t)
	s.outbox.add("derived", "int").generated = true
	s.outbox.add("derived_in_both", "int").generated = true
	archive.add("derived_in_both", "int").generated = true
	s.outbox.add("stored_in_archive", "int").generated = true
	archive.add("stored_in_archive", "int")
	d := s.deleter("history.archive")
	s.on("FOR UPDATE", rows(row{1, 1}, row{99, 2}))
	s.on("INSERT", reply{affected: 1})

	deleted, err := d.Delete(t.Context(), numbered(2))
	must(t, err)
	wantDeleted(t, deleted, 1)
	const columns = "`id`, `created_at`, `payload`, `published_at`, `stored_in_archive`"
	s.wantSent(
		begin,
		"SELECT "+checksumSQL+", `id` FROM "+outboxByKey+" WHERE `id` IN (1, 2) FOR UPDATE SKIP LOCKED",
		"INSERT INTO `history`.`archive` ("+columns+") SELECT "+columns+" FROM "+outboxByKey+" WHERE `id` IN (1)",
		mysqlDelete("`id` IN (1)"),
		commit,
	)
}

func TestARowThatIsNotArchivedIsNotDeleted(t *testing.T) {
	quoting := func(code uint16) reply { return reply{err: mysql.NewError(code, "bad value 'the payload'")} }
	for _, test := range []struct {
		name   string
		insert reply
		code   string // "" for a temporary error
		says   string
	}{
		{"too few rows are copied", reply{affected: 1}, "", "1 rows instead of 2"},
		{"too many rows are copied", reply{affected: 3}, "", "3 rows instead of 2"},
		{"the connection breaks", broken, "", errBroken.Error()},
		{"the archive is locked", refusal(mysql.ER_LOCK_WAIT_TIMEOUT), "", "purge"},
		{"a privilege is missing", refusal(mysql.ER_TABLEACCESS_DENIED_ERROR), fault.CodeGrantMissing, "GRANT INSERT ON `shop`.`archive`"},
		{"a key is taken", refusal(mysql.ER_DUP_ENTRY), fault.CodeTableUnusable, "Remove the conflicting row"},
		{"a value is too long", quoting(mysql.ER_DATA_TOO_LONG), fault.CodeTableUnusable, "Give its columns the types"},
		{"a value is truncated", quoting(mysql.WARN_DATA_TRUNCATED), fault.CodeTableUnusable, "Give its columns the types"},
		{"a value has another type", quoting(mysql.ER_TRUNCATED_WRONG_VALUE_FOR_FIELD), fault.CodeTableUnusable, "Give its columns the types"},
	} {
		t.Run(test.name, func(t *testing.T) {
			s, _ := newArchivingServer(t)
			d := s.deleter("archive")
			s.on("FOR UPDATE", rows(row{1, 1}, row{2, 2}))
			s.on("INSERT", test.insert)

			_, err := d.Delete(t.Context(), numbered(2))
			s.wantSentWith("DELETE")
			s.wantReleased("ROLLBACK")
			if test.code != "" {
				wantFault(t, err, test.code, test.says)
			} else if err == nil || fault.As(err) != nil || !strings.Contains(err.Error(), test.says) {
				t.Fatalf("the error is %v, want a temporary one that says %q", err, test.says)
			}
			if strings.Contains(err.Error(), "the payload") {
				t.Errorf("the error quotes a value: %v", err)
			}
		})
	}
}

func TestAnArchiveThatCouldLoseDataIsRefused(t *testing.T) {
	for _, test := range []struct {
		name, archive string
		change        func(s *server, archive *definition)
		says          string
	}{
		{"its name is malformed", "a.b.c", nil, "is not a valid name"},
		{"it is the outbox table", "outbox", nil, "is an outbox table"},
		{"it is the outbox table in capitals", "SHOP.OUTBOX", func(s *server, _ *definition) { s.folds = true }, "is an outbox table"},
		{"it is a tenant", "archive", func(s *server, _ *definition) { s.config.Tenants = inShop("archive") }, "is an outbox table"},
		{"it is missing", "other", nil, "does not exist"},
		{"it is a view", "archive", func(_ *server, a *definition) { a.engine = "VIEW" }, "is a view"},
		{"it has no transactions", "archive", func(_ *server, a *definition) { a.engine = "MyISAM" }, "ALTER TABLE `shop`.`archive` ENGINE = InnoDB"},
		{"the outbox table has none", "archive", func(s *server, _ *definition) { s.outbox.engine = "Aria" }, "ALTER TABLE `shop`.`outbox` ENGINE = InnoDB"},
		{"it lacks a column", "archive", func(_ *server, a *definition) { a.drop("payload") }, "ADD COLUMN `payload`"},
		{"it rounds times", "archive", func(_ *server, a *definition) { a.add("created_at", "timestamp").Fraction = 3 }, "MODIFY COLUMN `created_at`"},
		{"it drops the time of day", "archive", func(_ *server, a *definition) { a.add("published_at", "date") }, "MODIFY COLUMN `published_at`"},
		{"it rounds numbers", "archive", func(s *server, a *definition) {
			s.outbox.add("price", "decimal").Scale = 2
			a.add("price", "decimal").Scale = 1
		}, "MODIFY COLUMN `price`"},
	} {
		t.Run(test.name, func(t *testing.T) {
			s, archive := newArchivingServer(t)
			if test.change != nil {
				test.change(s, archive)
			}
			_, err := s.table().Deleter(t.Context(), test.archive)
			wantFault(t, err, fault.CodeTableUnusable, test.says)
		})
	}
}

func TestAnArchiveThatCannotBeCheckedIsRefused(t *testing.T) {
	for _, step := range []string{"TableProperty archive", "Columns archive", "EXPLAIN INSERT"} {
		t.Run(step, func(t *testing.T) {
			s, _ := newArchivingServer(t)
			s.on(step, broken)
			_, err := s.table().Deleter(t.Context(), "archive")
			wantError(t, err, errBroken)
		})
	}
}
