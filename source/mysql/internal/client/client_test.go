package client

import (
	"strings"
	"testing"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
)

// read_only is a number, and since MariaDB 12.0.1 a word.
func TestParsesReadOnly(t *testing.T) {
	t.Parallel()
	for value, want := range map[string]bool{"0": false, "OFF": false, "1": true, "ON": true, "NO_LOCK": true, "NO_LOCK_NO_ADMIN": true} {
		if got := isReadOnly(value); got != want {
			t.Errorf("%s: %t", value, got)
		}
	}
}

// MySQL 8.4 sends this error for a user with mysql_native_password, which it disables, and for some users that do not exist.
func TestUnloadedAuthenticationPluginIsNotRetried(t *testing.T) {
	t.Parallel()
	err := Explain(mysql.NewError(1524, "Plugin 'mysql_native_password' is not loaded"))
	if !fault.Is(err, fault.CodeAccessDenied) {
		t.Errorf("got %v, want %s", err, fault.CodeAccessDenied)
	}
}

func TestInterpolatesArguments(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		statement string
		args      []any
		want      string // empty if the statement must be prepared
	}{
		{"SELECT GET_LOCK(?, ?) + 1", []any{"a", 6}, "SELECT GET_LOCK('a', 6) + 1"},
		{"SELECT ?, ?", []any{`it's? \`, ""}, `SELECT 'it\'s? \\', ''`},
		{"SELECT ? FROM `why?`", []any{"a"}, ""},
		{"SELECT ?", []any{1.5}, ""},
	} {
		if got, ok := interpolate(c.statement, c.args); got != c.want || ok != (c.want != "") {
			t.Errorf("%s: got %q, %t", c.statement, got, ok)
		}
	}
}

func TestOldServerIsRefused(t *testing.T) {
	t.Parallel()
	for version, minimum := range map[string]string{
		"5.6.51": "MySQL 8.0", "5.7.44-log": "MySQL 8.0", "8.0.33": "", "9.6.0": "",
		"5.5.68-MariaDB": "MariaDB 10.5", "10.4.34-MariaDB-log": "MariaDB 10.5", "10.5.29-MariaDB": "", "10.11.13-MariaDB-log": "", "11.4.2-MariaDB": "",
	} {
		v := Server{version: version, MariaDB: strings.Contains(version, "MariaDB")}
		err := v.requireSupported()
		if minimum == "" && err != nil || minimum != "" && (!fault.Is(err, fault.CodeServerSetting) || !strings.Contains(err.Error(), "needs "+minimum)) {
			t.Errorf("%s: %v", version, err)
		}
	}
}

func TestSortKeyLiterals(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name   string
		column ResultColumn
		value  string
		want   string // empty if an error is expected
	}{
		{"a number", ResultColumn{kind: binlog.TypeLongLong, charset: binaryCharset}, "18446744073709551615", "18446744073709551615"},
		{"text", ResultColumn{kind: binlog.TypeVarString, charset: 45}, "it's\\ \x00ü", `'it\'s\\ \0ü'`},
		{"bytes", ResultColumn{kind: binlog.TypeString, charset: binaryCharset}, "\x00\xff'", "x'00ff27'"},
		{"JSON", ResultColumn{kind: binlog.TypeJSON, charset: binaryCharset}, `{"a": 1}`, `CAST('{"a": 1}' AS JSON)`},
		{"a time", ResultColumn{kind: binlog.TypeDatetime, charset: binaryCharset}, "0000-00-00 00:00:00", "'0000-00-00 00:00:00'"},
		{"an ENUM", ResultColumn{kind: binlog.TypeString, charset: 45, flags: mysql.ENUM_FLAG}, "a", ""},
		{"a FLOAT", ResultColumn{kind: binlog.TypeFloat, charset: binaryCharset}, "0.1", ""},
		{"bits", ResultColumn{kind: binlog.TypeBit, charset: binaryCharset}, "\x01", ""},
		{"long text", ResultColumn{kind: binlog.TypeBlob, charset: 45}, string(make([]byte, maxSortableBytes+1)), ""},
	} {
		got, err := c.column.Literal([]byte(c.value))
		if got != c.want || (err == nil) != (c.want != "") {
			t.Errorf("%s: %s, %v", c.name, got, err)
		}
	}
}

// MariaDB blocks a dump until an older one with the same server ID has ended, and that one may be waiting for it.
func TestAuxiliaryDumpsUseDistinctServerIDs(t *testing.T) {
	t.Parallel()
	const configured = 7
	q := &Session{client: &Client{serverID: configured}}
	serverID := func(from DumpRequest) uint32 {
		id, err := q.dumpServerID(t.Context(), from, true)
		if err != nil {
			t.Fatal(err)
		}
		return id
	}
	if id := serverID(DumpRequest{}); id != configured {
		t.Errorf("the stream has server ID %d", id)
	}
	auxiliary := DumpRequest{Auxiliary: true}
	if a, b := serverID(auxiliary), serverID(auxiliary); a == b || a == configured || b == configured {
		t.Errorf("the stream has server ID %d, and auxiliary dumps have %d and %d", configured, a, b)
	}
}
