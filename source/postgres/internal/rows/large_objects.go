package rows

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/table"
)

// CountLargeObjects implements database.Postgres. A repeated number counts once.
func (r *Reader) CountLargeObjects(ctx context.Context, numbers []uint32) (n int, _ error) {
	db, err := r.Dialer.Borrow(ctx)
	if err != nil {
		return 0, err
	}
	defer db.Close()
	err = db.QueryRow(ctx, "SELECT count(*) FROM pg_largeobject_metadata WHERE oid = ANY ($1::oid[])", numbers).Scan(&n)
	if client.PermissionDenied(err) { // every role may read that catalog, unless an administrator has revoked it
		return 0, nil
	}
	return n, client.Wrap(err, "look up large objects")
}

// FindLargeObjects implements database.Postgres.
func (r *Reader) FindLargeObjects(ctx context.Context, t *source.Table, idColumn, payloadColumn int, payloads []database.NumericPayload) error {
	db, err := r.Dialer.Borrow(ctx)
	if err != nil {
		return err
	}
	defer db.Close()
	if err := r.awaitObjects(ctx, db, payloads); err != nil {
		return err
	}
	objects, err := findObjects(ctx, db, payloads)
	if err != nil || len(objects) == 0 {
		return ignoreDenied(err, "look up large objects")
	}
	var current map[string]currentRow
	if idColumn >= 0 {
		current, err = readCurrentRows(ctx, db, t, idColumn, payloadColumn, payloads)
		if err := ignoreDenied(err, "read rows of "+t.String()); err != nil {
			return err
		}
	}

	for i := range payloads {
		p := &payloads[i]
		object, exists := objects[p.Number]
		if !exists {
			continue
		}
		var row currentRow
		if idColumn >= 0 {
			row = current[table.IDText(t.Columns[idColumn], p.ID)]
		}
		converted := row.payload != nil && string(row.payload) != strconv.FormatUint(uint64(p.Number), 10)
		p.IsObject = object.belongsTo(p.XID, row, converted)
		p.MayBe = !p.IsObject && p.XID == 0 && row.xmin != 0 && (object.granted || inOrder(object.xmin, row.xmin))
		switch {
		case p.IsObject && converted:
			p.Content = row.payload
		case p.IsObject && row.xmin == 0:
			err := db.QueryRow(ctx, "SELECT lo_get($1)", p.Number).Scan(&p.Content)
			if err := ignoreDenied(err, "read a large object"); err != nil {
				return err
			}
		}
		if p.IsObject && p.Content == nil {
			p.Grant = fmt.Sprintf("DO %s;", pgsql.Literal(fmt.Sprintf(grantObjects, p.Number, pgsql.Literal(db.Config().User))))
			break
		}
	}
	return nil
}

// grantObjects takes the first number and the role.
const grantObjects = "DECLARE o oid; BEGIN FOR o IN SELECT oid FROM pg_largeobject_metadata WHERE oid >= %d AND pg_get_userbyid(lomowner) = current_user " +
	"LOOP EXECUTE format('GRANT SELECT ON LARGE OBJECT %%s TO %%I', o, %s); END LOOP; END"

// ignoreDenied treats what the role may not read as absent, because publishing needs no privilege to read.
func ignoreDenied(err error, action string) error {
	if client.PermissionDenied(err) {
		return nil
	}
	return client.Wrap(err, "%s", action)
}

type largeObject struct {
	xmin    uint32
	granted bool // a GRANT has replaced the xmin of its creation
}

// currentRow is a row as its table has it now. It is zero if the row is gone, or cannot be read.
type currentRow struct {
	xmin    uint32
	payload []byte
}

// belongsTo reports whether the object was created together with a row. xid is the transaction that inserted the row,
// or 0 if the row was not read from the log.
//
// Normally the object has the row's xmin. But a subtransaction has a later number than its parent, and converting the
// row or granting access to the object gives that a later one. An object that is older than xid is never the row's.
func (o largeObject) belongsTo(xid uint32, row currentRow, converted bool) bool {
	switch {
	case o.xmin == xid, o.xmin == row.xmin:
		return true
	case xid == 0:
		return converted
	}
	return inOrder(xid, o.xmin) && (o.granted || (row.xmin != 0 && inOrder(o.xmin, row.xmin)))
}

// inOrder compares the numbers of two transactions, which wrap around.
func inOrder(a, b uint32) bool { return int32(b-a) >= 0 }

// awaitObjects waits for the payloads' transactions, because the log shows a commit before the catalog does. If the
// stream can be their synchronous standby, they and all later commits could be waiting for it, so it marks them instead.
func (r *Reader) awaitObjects(ctx context.Context, db *catalog.Conn, payloads []database.NumericPayload) error {
	var xids []uint32
	for _, p := range payloads {
		if p.XID != 0 {
			xids = append(xids, p.XID)
		}
	}
	xids = slices.Compact(xids)
	for len(xids) > 0 {
		settings, err := db.ReadSettings(ctx)
		if err != nil {
			return err
		}
		if settings.CountsAsStandby(r.Dialer.Client.Application) {
			for i := range payloads {
				payloads[i].Unseen = true
			}
			break
		}
		if v, err := db.AwaitVisible(ctx, xids); v.Visible || err != nil {
			return ignoreDenied(err, "wait for large objects")
		}
	}
	return nil
}

// findObjects returns the large objects that have the payloads' numbers.
func findObjects(ctx context.Context, db *catalog.Conn, payloads []database.NumericPayload) (map[uint32]largeObject, error) {
	numbers := make([]uint32, len(payloads))
	for i, p := range payloads {
		numbers[i] = p.Number
	}
	rows, _ := db.Query(ctx, "SELECT oid, xmin, lomacl IS NOT NULL FROM pg_largeobject_metadata WHERE oid = ANY ($1::oid[])", numbers)
	objects := map[uint32]largeObject{}
	var number uint32
	var object largeObject
	_, err := pgx.ForEachRow(rows, []any{&number, &object.xmin, &object.granted}, func() error {
		objects[number] = object
		return nil
	})
	return objects, err
}

// readCurrentRows returns the payloads' rows, by the text of their ids.
func readCurrentRows(ctx context.Context, db *catalog.Conn, t *source.Table, idColumn, payloadColumn int, payloads []database.NumericPayload) (map[string]currentRow, error) {
	var ids []string
	for _, p := range payloads {
		ids = append(ids, table.IDText(t.Columns[idColumn], p.ID))
	}
	results, err := db.PgConn().Exec(ctx, fmt.Sprintf("%sSELECT %s, xmin, %s FROM %s WHERE %[2]s = ANY (%[5]s)", rereadSettings,
		pgsql.Quote(t.Columns[idColumn].Name), pgsql.Quote(t.Columns[payloadColumn].Name),
		pgsql.Table(t.TableName), table.ArrayLiteral(ids))).ReadAll()
	if err != nil {
		return nil, err
	}
	current := map[string]currentRow{}
	for _, values := range results[len(results)-1].Rows {
		xmin, _ := strconv.ParseUint(string(values[1]), 10, 32)
		if len(values[2]) > 0 { // an application that erases the payload has as good as deleted the row
			current[string(values[0])] = currentRow{uint32(xmin), values[2]}
		}
	}
	return current, nil
}
