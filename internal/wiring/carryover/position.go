package carryover

import (
	"cmp"
	"context"
	"net/url"
	"strings"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/tenant"
)

// onThisServer reports whether a saved position may belong to p's database. A checkpoint in another store, or under
// another name, need not: another database can have a connector or a table with the same name. An unusable position,
// such as one whose log was purged, still counts as this database's, unless the fault points to another server.
func onThisServer(ctx context.Context, p *wiring.Parts, at source.Position) (bool, error) {
	err := validate(ctx, p, at)
	if err == nil {
		return true, nil
	}
	f := fault.As(err)
	if f == nil { // the check itself has failed, for example on a broken connection
		return false, err
	}

	historyDiffers := f.Code == fault.CodeDiverged || fault.Is(f.Err, fault.CodeForeign)
	if isMariaDB(at) && historyDiffers {
		return false, nil // the same GTIDs belong to other transactions here
	}
	return !command.IsForeign(f), nil
}

// validate returns nil if the connector that p configures could resume from a position. It ignores a fault that
// concerns only some tenants, because the position is still valid for the other tables.
func validate(ctx context.Context, p *wiring.Parts, at source.Position) error {
	db, err := sourceFor(p, at)
	if err != nil {
		return err
	}
	return tenant.ExceptInterruption(db.ValidatePosition(ctx, at))
}

// isMariaDB reports whether a position is a MariaDB GTID, which lacks its server's identity. Unrelated MariaDB servers
// use the same GTIDs, so another server's position can look like one whose binlogs were purged here.
func isMariaDB(at source.Position) bool { return at.Kind() == "maria" }

// ifAnotherMariaDB returns a step that offers fix in case onThisServer has mistaken another server's position for
// this one's. That can happen only with MariaDB, so it returns nothing for any other position.
func ifAnotherMariaDB(at source.Position, fix string) fault.Advice {
	if !isMariaDB(at) {
		return fault.Advice{}
	}
	return fault.Do("If that checkpoint belongs to another MariaDB server, leave it alone and %s.", fix)
}

// sourceFor returns the source that p configures. If at names a Postgres slot, that one replaces the configured slot.
func sourceFor(p *wiring.Parts, at source.Position) (database.Database, error) {
	other := *p.Config
	other.Postgres.Slot = cmp.Or(field(at, "slot"), p.Postgres.Slot)
	return p.For(&other).NewDatabase(nil, zap.NewNop())
}

// field returns a field of a position, or "". The fields follow a question mark, as in a URL's query.
func field(at source.Position, name string) string {
	_, query, _ := strings.Cut(string(at), "?")
	fields, _ := url.ParseQuery(query) // it keeps the valid ones
	return fields.Get(name)
}
