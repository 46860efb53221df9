package client

import (
	"fmt"
	"testing"

	"github.com/go-mysql-org/go-mysql/mysql"
)

func TestOnlyAFullDiskHasASpaceFix(t *testing.T) {
	t.Parallel()
	for code, want := range map[uint16]bool{3: true, 1021: true, 1114: true, mysql.ER_LOCK_WAIT_TIMEOUT: false} {
		err := Explain(fmt.Errorf("list the rows: %w", mysql.NewError(code, "failed")))
		if fix := SpaceFix(err); (fix != "") != want {
			t.Errorf("error %d has the fix %q, want one: %t", code, fix, want)
		}
	}
}
