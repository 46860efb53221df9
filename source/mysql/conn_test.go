package mysql

import (
	"testing"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/fault"
)

// read_only is a number, and from MariaDB 12.0.1 on a word.
func TestReadOnly(t *testing.T) {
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
	err := new(Source).explain(mysql.NewError(1524, "Plugin 'mysql_native_password' is not loaded"))
	if !fault.Is(err, fault.CodeAccessDenied) {
		t.Errorf("got %v, want %s", err, fault.CodeAccessDenied)
	}
}
