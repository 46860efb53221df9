package snapshot

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/outboxd/outboxd/source/internal/ordering"
	"github.com/outboxd/outboxd/source/postgres/internal/pgoutput"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	"github.com/outboxd/outboxd/source/postgres/internal/table"
	"github.com/outboxd/outboxd/source/snapshot"
)

// cursorName is the name of the server-side cursor.
const cursorName = "outboxd"

// viewReader implements snapshot.Reader with a server-side cursor in a view.
type viewReader struct {
	view *view
	cfg  Config
}

func (r *viewReader) ReadTable(ctx context.Context, t snapshot.Table, where string, w *snapshot.Writer) error {
	db := r.view.db
	name := session.TableOf(t)
	described, err := db.Describe(ctx, name)
	if err != nil {
		return err
	}
	from, err := db.PublishedRows(ctx, name, session.WithoutSystemColumns)
	if err != nil {
		return err
	}

	// The writer of a resumed snapshot recognizes the late rows by their key.
	var keyColumns []int
	if late := r.view.late; late != nil {
		keyColumns, err = late.tables[name].keyColumns(described)
		if err != nil {
			return err
		}
	}
	w.Begin(described, keyColumns, pgoutput.DecodeText)

	// The query selects the table's columns first. sortIndexes says where in a row the values of the sort order are.
	selected, sortIndexes := table.SelectList(described, t.Order)
	orderBy := ordering.Order{By: t.Order}.Clause()
	declare := fmt.Sprintf("CLOSE ALL; DECLARE %s NO SCROLL CURSOR FOR SELECT %s FROM %s WHERE %s%s",
		cursorName, strings.Join(selected, ", "), from, table.Remaining(t, where), orderBy)
	if _, err := session.QueryText(ctx, db, declare); err != nil {
		return r.cfg.explain(db, name, err)
	}

	sortKey := make([][]byte, len(sortIndexes))
	err = readCursor(ctx, db.PgConn(), cursorName, func(row [][]byte) error {
		for i, column := range sortIndexes {
			sortKey[i] = row[column]
		}
		return w.Add(row[:len(described.Columns)], sortKey)
	})
	if err == nil || errors.Is(err, snapshot.ErrClosed) {
		return err
	}
	return r.cfg.explain(db, name, err)
}

func (*viewReader) TableName(t snapshot.Table) string { return session.TableOf(t).String() }

// Interrupt waits up to a second for the chunks that were requested, which keeps the view usable. They take longer
// during a long sort, or if the server is dead. The caller then cancels the context of ReadTable, which closes the
// connection and so ends the view.
func (*viewReader) Interrupt(_ context.Context, wait func(time.Duration) bool) { wait(time.Second) }

func (r *viewReader) Finish() { r.view.db.Close() }

// A cursor is read in chunks, so that reading can stop without ending the transaction. The next chunk is requested
// before the current one has arrived, so that the server does not idle for a round trip.
const (
	chunkRows      = 2500
	chunksInFlight = 2
)

// readCursor calls visit for each remaining row of a declared cursor. If ctx ends, it cancels the statement and closes
// conn.
//
// It sends Execute messages for the cursor's portal. FETCH would make the server copy each chunk to a tuple store
// before sending it, and to a temporary file if the chunk exceeds work_mem.
func readCursor(ctx context.Context, conn *pgconn.PgConn, name string, visit func(row [][]byte) error) error {
	// Passing ctx to ReceiveMessage would make pgconn watch it again for every row, which is slow. Instead, close the
	// socket when ctx ends. pgconn reacts to that as it does to a canceled context.
	socket := conn.Conn()
	stop := context.AfterFunc(ctx, func() { _ = socket.Close() })
	defer stop()

	// After a failure, the chunks in flight are still received and discarded, which keeps the session usable.
	var failure error
	pending := 0 // chunks that were requested and have not ended
	more := true // further chunks are wanted
	for more || pending > 0 {
		for more && pending < chunksInFlight {
			if err := requestChunk(conn, name); err != nil {
				_ = socket.Close()
				return cmp.Or(context.Cause(ctx), err)
			}
			pending++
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
		case *pgproto3.CommandComplete: // the last chunk; the others end with PortalSuspended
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
