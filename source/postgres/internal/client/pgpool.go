package client

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
)

// Pgpool-II looks like a direct connection: it passes on the startup packet and the backend's pid. It does answer
// `SHOW pool_version`, but a server would log that statement as an error at every login.
//
// The probe relies on another difference, which holds in each of Pgpool's modes. Pgpool forwards a Close message only
// for a portal that it has seen a Bind for, and acknowledges any other itself. So the probe declares a cursor, closes it
// with that message, and declares it again. That fails only if the message has not reached the server.

const (
	probeCursor  = "outboxd_pooler_probe"
	declareProbe = "DECLARE " + probeCursor + " CURSOR FOR SELECT"
)

// sendPgpoolProbe sends the probe without waiting for anything, so that it shares the round trip of the query before it.
// After that query's results, the caller must call rejectPgpool.
func sendPgpoolProbe(conn *pgconn.PgConn) error {
	frontend := conn.Frontend()
	frontend.SendQuery(&pgproto3.Query{String: "BEGIN; " + declareProbe})
	frontend.SendClose(&pgproto3.Close{ObjectType: 'P', Name: probeCursor})
	frontend.SendSync(&pgproto3.Sync{})
	frontend.SendQuery(&pgproto3.Query{String: declareProbe + "; COMMIT"})
	return frontend.Flush()
}

// rejectPgpool reads the answers to the probe, and returns a fault if they are Pgpool's.
func rejectPgpool(ctx context.Context, conn *pgconn.PgConn) error {
	for awaited := 3; awaited > 0; { // the two queries and the Sync each end with ReadyForQuery
		message, err := conn.ReceiveMessage(ctx)
		if err != nil {
			return Wrap(err, "identify the session")
		}
		switch m := message.(type) {
		case *pgproto3.ReadyForQuery:
			awaited--
		case *pgproto3.ErrorResponse:
			if m.Code == duplicateCursor {
				return poolerError(SessionOf(conn).Provider, errors.New("a message was answered without reaching the server, as Pgpool-II does"))
			}
			return Wrap(pgconn.ErrorResponseToPgError(m), "identify the session")
		}
	}
	return nil
}
