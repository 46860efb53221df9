package stream

import (
	"context"
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/timers"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/lease"
	"github.com/outboxd/outboxd/source/postgres/internal/bypass"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/prereq"
	"github.com/outboxd/outboxd/source/postgres/internal/replconn"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	"github.com/outboxd/outboxd/source/postgres/internal/validate"
	"github.com/outboxd/outboxd/source/tenant"
)

var monitorInterval = timers.Choose(5*time.Second, time.Second)

// TemporaryInterval is how often a temporary source checks its tables and advances its slot.
const TemporaryInterval = 200 * time.Millisecond

const (
	monitorTimeout   = 5 * time.Second // for one check
	monitorWarnAfter = 12              // consecutive failed checks
	// validateEvery is the most checks from one validation of the tables to the next, which makes one a minute.
	validateEvery = 12
)

// monitor polls the server while a stream is open, because the stream gives no sign of rows that the server leaves out,
// as after a table was dropped from the publication. It also measures how much WAL the slot retains, and notices when
// the stream can be chosen as a synchronous standby.
//
// A validation takes a dozen statements, so most checks only compare catalog.Version. If that misses a change, the
// position keeps its old validation, and the next one still finds the change. So does the proof before a purge.
//
// Between two checks, the rest of the instance borrows the monitor's session. The monitor replaces it every
// lease.LoginInterval, and so notices when the address leads to another server.
type monitor struct {
	dialer   session.Dialer
	lease    *heldLease        // may be nil
	loggedIn time.Time         // of the last attempt
	pos      position.Position // the stream's start, with the latest validation
	tables   []pgsql.Table
	bypasses *bypass.Watch
	tenants  *tenantWatch // nil without patterns
	warnings *prereq.Warnings
	log      *zap.Logger

	standbyNames prereq.StandbyNames
	disconnect   func() // closes the stream's connection

	validated string // the catalog.Version before the latest validation
	skippable int    // how many more checks may rely on that validation

	// Results.
	retention   *retentionTracker        // grows stale while checks fail
	validations chan position.Validation // to the decoder; a new one is dropped if the previous one is unread
	abort       chan error               // ends the stream
}

func newMonitor(
	d session.Dialer,
	pos position.Position,
	tables []pgsql.Table,
	walEnd *replconn.WALEnd,
	bypasses *bypass.Watch,
	warnings *prereq.Warnings,
	log *zap.Logger,
) *monitor {
	return &monitor{
		dialer:      d,
		pos:         pos,
		tables:      tables,
		bypasses:    bypasses,
		warnings:    warnings,
		log:         log,
		retention:   &retentionTracker{walEnd: walEnd},
		validations: make(chan position.Validation, 1),
		abort:       make(chan error, 1),
	}
}

// run repeats check until ctx ends or a check fails in a way that ends the stream.
func (m *monitor) run(ctx context.Context) {
	defer m.dialer.Kept.Keep()()
	if m.tenants != nil { // reopen the stream when a tenant that could not start has been repaired
		stop := session.InBackground(func(ctx context.Context) { m.tenants.awaitUnblocked(ctx, m.endStream) })
		defer stop()
	}

	interval := monitorInterval
	if m.dialer.Objects.Temporary {
		interval = TemporaryInterval
	}
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	failures := 0 // consecutive ones
	for {
		if time.Since(m.loggedIn) > lease.LoginInterval-interval/2 { // the round closest to the interval's end
			m.replaceSession(ctx)
		}
		err := m.check(ctx)
		if m.isFatal(err) {
			m.endStream(err)
			return
		}
		if err == nil {
			failures = 0
		} else {
			failures++
		}
		if failures == monitorWarnAfter && ctx.Err() == nil {
			m.log.Warn("cannot check the slot's WAL retention or whether the publication has changed; will retry", zap.Error(err))
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
	}
}

// replaceSession logs in again. If the server refuses that, as it does when it is full or the password has expired, the
// stream goes on, and so must the checks on the old session.
func (m *monitor) replaceSession(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, monitorTimeout)
	defer cancel()
	db, err := m.login(ctx)
	if err != nil {
		m.log.Debug("cannot see where the database's address leads", zap.Error(err))
		return
	}
	db.Close()
}

// login opens the session that the instance shares from now on.
func (m *monitor) login(ctx context.Context) (*catalog.Conn, error) {
	m.loggedIn = time.Now()
	db, err := m.lease.login(ctx, m.dialer)
	if err == nil {
		m.dialer.Share(db)
	}
	return db, err
}

// borrow returns the shared session, or a new one.
func (m *monitor) borrow(ctx context.Context) (*catalog.Conn, error) {
	db := m.dialer.BorrowUntested(ctx)
	if db == nil {
		return m.login(ctx)
	}
	if err := m.lease.cancelIfMoved(db); err != nil { // another borrower may have opened it
		db.Discard()
		return nil, err
	}
	return db, nil
}

// isFatal reports whether the stream must end because of the result of a check.
func (m *monitor) isFatal(err error) bool {
	if fault.Is(err, fault.CodeTableMissing) { // no rows are lost, so only a source with a temporary slot gives up
		return m.dialer.Objects.Temporary
	}
	return fault.Is(err, fault.CodePublicationLost) || fault.Is(err, fault.CodeTableUnusable)
}

// endStream ends the stream with err. If the stream is ending already, err is dropped, and the next stream's monitor
// finds its cause again.
func (m *monitor) endStream(err error) {
	select {
	case m.abort <- err:
	default:
	}
}

// check is one round of the monitor. It returns the problems that it finds. For a change that only requires a new
// stream, it calls endStream with database.ErrReopen instead.
func (m *monitor) check(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, monitorTimeout)
	defer cancel()
	db, err := m.borrow(ctx)
	if err != nil {
		return err
	}
	defer db.Close()
	if err := m.checkServer(ctx, db); err != nil {
		db.Discard() // the next check reconnects, in case the credentials now name another role
		return err
	}
	return nil
}

func (m *monitor) checkServer(ctx context.Context, db *catalog.Conn) error {
	if _, err := m.retention.refresh(ctx, db); err != nil {
		return err
	}

	// The version is read first, so that DDL during the validation causes another.
	version, err := db.Version(ctx, m.tables, m.pos.FollowedOIDs())
	if err != nil {
		return err
	}
	if version == m.validated && m.skippable > 0 {
		m.skippable--
		return m.checkTenants(ctx, db)
	}
	m.skippable = 0

	if err := m.checkStandbyNames(ctx, db); err != nil {
		return err
	}
	validation, needsReopen, err := m.checkTables(ctx, db)
	if err != nil {
		return err
	}
	if needsReopen {
		m.endStream(database.ErrReopen)
		return nil
	}
	settled, err := m.recordValidation(ctx, db, validation)
	if err != nil {
		return err
	}
	if settled {
		m.validated, m.skippable = version, validateEvery-1
	}
	return m.bypasses.WarnOfDefaultPartitions(ctx, db, m.tables)
}

// checkTenants ends the stream if a tenant has come or gone.
func (m *monitor) checkTenants(ctx context.Context, db *catalog.Conn) error {
	changed, err := m.tenants.changed(ctx, db)
	if changed {
		m.endStream(database.ErrReopen)
	}
	return err
}

// checkTables validates the tables against the catalog. needsReopen means that the tenants have changed in a way that
// only a new stream can record in the position.
func (m *monitor) checkTables(ctx context.Context, db *catalog.Conn) (_ position.Validation, needsReopen bool, _ error) {
	validation, _, validationErr := validate.Tables(ctx, db, m.pos, m.tables)

	// A tenant that was just recreated fails the validation, although it only needs a new stream. So look for changed
	// tenants after validating, and before acting on validationErr.
	if changed, err := m.tenants.changed(ctx, db); changed || err != nil {
		return validation, changed, err
	}

	// An interruption does not stop publishing. It only has to be recorded in the position, which Open does.
	if tenant.ExceptInterruption(validationErr) != nil {
		return validation, false, validationErr
	}
	interruption := tenant.InterruptionIn(validationErr)
	return validation, !isRecorded(m.pos, interruption), nil
}

// recordValidation reports the bypasses since the previous validation, and then passes the new one to the decoder. The
// order matters: a position with the new validation accounts for those bypasses, so they would not be found again.
//
// settled means that only DDL can make another validation necessary.
func (m *monitor) recordValidation(ctx context.Context, db *catalog.Conn, validation position.Validation) (settled bool, _ error) {
	round, err := m.bypasses.Poll(ctx, db, m.pos, m.tables, validation)
	if err != nil {
		return false, err
	}
	if round.Queued { // the engine examines and saves the reports when it opens a stream, even if no event follows
		m.endStream(database.ErrReopen)
	}
	validation.Attached = round.Attached
	m.pos.Validation = validation
	select {
	case m.validations <- validation:
		return round.Complete, nil
	default:
		return false, nil
	}
}

// checkStandbyNames ends the stream if synchronous_standby_names matches it. If that is tolerated, it warns each time
// that a match begins.
func (m *monitor) checkStandbyNames(ctx context.Context, db *catalog.Conn) error {
	if !m.standbyNames.Tolerated {
		err := m.standbyNames.RequireUnmatched(ctx, db)
		if errors.Is(err, prereq.ErrStandbyMatch) {
			// Ending the stream is not enough. The engine would first confirm what it has read, and if it is waiting for
			// Kafka, the application's commits would wait with it.
			m.endStream(err)
			m.disconnect()
		}
		return err
	}

	settings, err := db.ReadSettings(ctx)
	if err != nil {
		return err
	}
	if !settings.CountsAsStandby(m.dialer.Client.Application) {
		m.warnings.Clear(prereq.StandbyMatchCheck)
		return nil
	}
	if m.warnings.Stands(prereq.StandbyMatchCheck) {
		return nil
	}
	w, err := prereq.StandbyMatchWarning(ctx, db)
	if err != nil {
		return err
	}
	m.warnings.Log(m.log, w)
	return nil
}
