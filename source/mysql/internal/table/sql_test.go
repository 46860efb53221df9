package table

import (
	"testing"

	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/snapshot"
)

func TestRemainingRowsCondition(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name  string
		table snapshot.Table
		where string
		want  string
	}{
		{"from the start", snapshot.Table{Order: []string{"`id`"}, Through: []string{"9"}}, "", "(`id`) <= 9"},
		{"after a row", snapshot.Table{Order: []string{"`id`"}, After: []string{"5"}, Through: []string{"9"}}, "a = 1 -- one",
			"(`id`) <= 9 AND (`id`) > 5 AND (a = 1 -- one\n)"},
		{"by three", snapshot.Table{Order: []string{"a", "b", "c"}, After: []string{"1", "2", "3"}, Through: []string{"7", "8", "9"}}, "",
			"(a) <= 7 AND ((a) < 7 OR ((a) = 7 AND ((b) < 8 OR ((b) = 8 AND ((c) <= 9))))) AND (a) >= 1 AND ((a) > 1 OR ((a) = 1 AND ((b) > 2 OR ((b) = 2 AND ((c) > 3)))))"},
	} {
		if got := Remaining(c.table, c.where); got != c.want {
			t.Errorf("%s:\n%s, want\n%s", c.name, got, c.want)
		}
	}
}

func TestIDsStayValues(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ dataType, id, want string }{
		{"bigint", "9007199254740993", "9007199254740993"},
		{"bigint", "1 OR 1", "'1 OR 1'"},
		{"varchar", "12", "'12'"},
		{"varchar", `it's\`, `'it\'s\\'`},
		{"binary", "\x00'", "x'0027'"},
	} {
		outbox := Outbox{ID: binlog.ColumnDefinition{Name: "id", DataType: c.dataType}}
		if got, want := outbox.IDIn([][]byte{[]byte(c.id)}), "`id` IN ("+c.want+")"; got != want {
			t.Errorf("%s %q: got %s, want %s", c.dataType, c.id, got, want)
		}
	}
}
