package client

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outboxd/outboxd/fault"
)

func TestRevokedConnectIsNotTakenForAMissingReplicationAttribute(t *testing.T) {
	t.Parallel()
	denied := &pgconn.PgError{Code: insufficientPrivilege, Routine: "CheckMyDatabase", Message: `permission denied for database "shop"`}
	const replication = true
	f := fault.As(explainConnect(&pgconn.Config{User: "cdc", Database: "shop"}, replication, denied))
	if f == nil || !strings.Contains(f.Fix.String(), "GRANT CONNECT") {
		t.Errorf("got %+v, want a grant of CONNECT", f)
	}
}
