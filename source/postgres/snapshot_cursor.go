package postgres

import (
	"cmp"
	"context"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
)

// A cursor is read in chunks, so that reading can stop without ending the transaction. The next chunk is requested
// before the current one has arrived, so that the server does not idle for a round trip.
const (
	chunkRows      = 2500
	chunksInFlight = 2
)

// readCursor is forEachRow for the remaining rows of a declared cursor. If ctx ends, it cancels the statement and
// closes conn.
//
// It sends Execute messages for the cursor's portal. FETCH would make the server copy each chunk to a tuple store
// before sending it, and to a temporary file if the chunk exceeds work_mem.
func readCursor(ctx context.Context, conn *pgconn.PgConn, name string, visit func(row [][]byte) error) error {
	// pgconn would register with ctx for every row. It handles a closed socket as it does a canceled context.
	socket := conn.Conn()
	defer context.AfterFunc(ctx, func() { _ = socket.Close() })()

	var failure error
	for pending, more := 0, true; more || pending > 0; {
		for ; more && pending < chunksInFlight; pending++ {
			if err := requestChunk(conn, name); err != nil {
				_ = socket.Close()
				return cmp.Or(context.Cause(ctx), err)
			}
		}
		message, err := conn.ReceiveMessage(context.Background()) //nolint:contextcheck // see above
		if err != nil {
			_ = socket.Close()
			return cmp.Or(failure, context.Cause(ctx), err)
		}
		switch m := message.(type) {
		case *pgproto3.DataRow:
			if failure == nil {
				failure = visit(m.Values)
			}
		case *pgproto3.ErrorResponse:
			if failure == nil { // a later error only says that the transaction is aborted
				failure = pgconn.ErrorResponseToPgError(m)
			}
		case *pgproto3.CommandComplete: // instead of PortalSuspended
			more = false
		case *pgproto3.ReadyForQuery:
			pending--
		}
		more = more && failure == nil
	}
	return failure
}

func requestChunk(conn *pgconn.PgConn, cursor string) error {
	f := conn.Frontend()
	f.SendExecute(&pgproto3.Execute{Portal: cursor, MaxRows: chunkRows})
	f.SendSync(&pgproto3.Sync{})
	return f.Flush()
}
