package prereq

import (
	"context"
	"errors"
	"fmt"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
)

// StandbyMatchCheck is the id of the results about a synchronous_standby_names that matches outboxd.
const StandbyMatchCheck = "pg.synchronous_standbys"

// ErrStandbyMatch is the cause of the faults about such a setting.
var ErrStandbyMatch = errors.New("synchronous_standby_names")

// StandbyNames keeps a stream from being a synchronous standby. The server would take the confirmation of a checkpoint
// for a standby's, and report a commit as replicated that a failover then loses. Any goroutine may use it.
type StandbyNames struct {
	// Tolerated means that a match is only worth a warning: the stream confirms nothing before a real standby has it,
	// or is that of `outboxd dev`.
	Tolerated   bool
	application string
}

// StandbyNames returns the rule for the source's streams.
func (in *Inspector) StandbyNames() StandbyNames {
	return StandbyNames{Tolerated: in.cfg.WaitForStandby || in.dialer.Objects.Temporary, application: in.dialer.Client.Application}
}

// RequireUnmatched returns a fault if the setting matches the stream, and that is not tolerated.
func (n StandbyNames) RequireUnmatched(ctx context.Context, db *catalog.Conn) error {
	if n.Tolerated {
		return nil
	}
	settings, err := db.ReadSettings(ctx)
	if err != nil || !settings.CountsAsStandby(n.application) {
		return err
	}
	fix, err := standbyMatchFix(ctx, db)
	if err != nil {
		return err
	}
	return fault.New(fault.CodeServerSetting, fault.ExitConfig, standbyMatchCause(settings), "synchronous_standby_names matches outboxd",
		fault.Detail("If outboxd read the log, the server could acknowledge commits that no real standby has."),
		fault.Risk("Nothing is lost: outboxd waits, and reads the log once the setting no longer matches it."),
		fix,
		fault.Do("Or set OUTBOXD_POSTGRES_WAIT_FOR_STANDBY=true, with which outboxd confirms only what a real standby has. That needs `%s`.",
			db.GrantStandbyProgressSQL()))
}

// standbyMatchCause makes an instance wait instead of exiting, because Patroni sets * only while it has no standby.
func standbyMatchCause(s catalog.Settings) error {
	return database.BusyError{Err: fmt.Errorf("%w is %q", ErrStandbyMatch, s.SynchronousStandbys)}
}

// StandbyMatchWarning returns the warning for a match that is tolerated. Only its fix depends on a query, so the warning
// is returned even with an error.
func StandbyMatchWarning(ctx context.Context, db *catalog.Conn) (preflight.Result, error) {
	fix, err := standbyMatchFix(ctx, db)
	return preflight.Warn(StandbyMatchCheck,
		"synchronous_standby_names matches outboxd, so it can act as a synchronous standby, and commits may wait for Kafka",
		fix), err
}

func standbyMatchFix(ctx context.Context, db *catalog.Conn) (fault.Advice, error) {
	if p := db.Provider(); p.Managed() {
		return fault.Do("Ask %s support to list only the real standbys in synchronous_standby_names.", p.Name), nil
	}
	patroni, err := db.ManagedByPatroni(ctx)
	if patroni { // ALTER SYSTEM would override its choice of standbys
		return fault.Do("Bring a standby back: Patroni's synchronous_mode_strict uses '*' while there is none."), err
	}
	return fault.SQL("List only the real standbys, with their names in place of these:",
		"ALTER SYSTEM SET synchronous_standby_names = 'FIRST 1 (standby_a, standby_b)'", "SELECT pg_reload_conf()"), err
}
