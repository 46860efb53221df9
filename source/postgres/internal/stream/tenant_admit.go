package stream

import (
	"context"
	"errors"
	"time"

	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/pgoutput"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/replconn"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
)

// admitter tells the decoder of one stream what to do with the rows of tenants.
type admitter struct {
	dialer session.Dialer
	listed catalog.TenantOIDs // the tenants that existed when the stream was opened
	roster *follow.Roster     // nil for a scan
	isScan bool               // the stream only reads for a command, so it ignores new tenants
}

// AdmitToScan returns the pgoutput.AdmitFunc of a scan from pos, or nil if no patterns are configured.
func AdmitToScan(ctx context.Context, d session.Dialer, db *catalog.Conn, pos position.Position) (pgoutput.AdmitFunc, error) {
	if db.Tenants == nil {
		return nil, nil
	}
	listed, err := db.ListTenants(ctx)
	if err != nil {
		return nil, err
	}
	return admitter{dialer: d, listed: listed, isScan: true}.admitFunc(session.ListedTables(pos)), nil
}

// admitFunc returns the function that the decoder of a stream of the given tables asks what to do with a relation's
// rows. The answer pgoutput.ByName publishes them if the relation is among tables. If the relation's name in the log
// matches a pattern, there are four cases:
//
//   - A tenant among tables is published.
//   - Another tenant that existed at the stream's start is ignored. It has not started, and will need a snapshot.
//   - A tenant that was created since ends the stream before its first row, so that Open can add it.
//   - A relation that is no longer a tenant is published, because no snapshot will have its rows.
func (a admitter) admitFunc(tables []pgsql.Table) pgoutput.AdmitFunc {
	decided := map[uint32]pgoutput.Admission{} // by OID
	covered := pgsql.Set(tables)
	for name, oid := range a.listed {
		decided[oid] = pgoutput.Ignore
		if covered[name] {
			decided[oid] = pgoutput.ByName
		}
	}

	return func(oid uint32, logged pgsql.Table, xid uint32) (pgoutput.Admission, error) {
		if !a.dialer.Objects.Tenants.Has(logged) {
			return pgoutput.ByName, nil
		}
		admission, ok := decided[oid]
		if ok {
			if admission == pgoutput.Ignore && !a.isScan {
				a.roster.NoteIgnoredRows(logged)
			}
			return admission, nil
		}
		admission, err := a.admitUnlisted(oid, xid)
		if err != nil {
			return 0, err
		}
		decided[oid] = admission
		return admission, nil
	}
}

// admitUnlisted decides about a relation whose name in the log matches a pattern, but which was not a tenant when the
// stream was opened. It is either new or gone.
func (a admitter) admitUnlisted(oid, xid uint32) (pgoutput.Admission, error) {
	isNew, err := a.isTenant(oid, xid)
	switch {
	case err != nil:
		return 0, err
	case !isNew:
		return pgoutput.Publish, nil
	case a.isScan:
		return pgoutput.Ignore, nil
	}
	return 0, database.ErrReopen
}

// isTenant reports whether a relation that transaction xid has changed is a tenant now. The stream waits for it, so it
// must finish before the next status update is due.
func (a admitter) isTenant(oid, xid uint32) (bool, error) {
	ctx, cancel := context.WithTimeout(context.Background(), replconn.StatusInterval)
	defer cancel()
	db, err := a.dialer.Connect(ctx, nil)
	if err != nil {
		return false, err
	}
	defer db.Close()
	for {
		// Wait until other sessions can see the transaction. Before that, a table that it created would seem dropped.
		running, err := db.IsRunning(ctx, xid)
		if err != nil {
			return false, err
		}
		if !running {
			name, err := db.CurrentName(ctx, oid)
			return name != (pgsql.Table{}) && db.Tenants.Has(name), err
		}
		if err := retry.Sleep(ctx, 20*time.Millisecond); err != nil {
			return false, errors.New("the first transaction of a new table is not visible yet, and may be waiting for a synchronous standby")
		}
	}
}
