package provision

import (
	"context"
	"fmt"
	"net"
	"net/url"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/replconn"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	"github.com/outboxd/outboxd/source/postgres/internal/validate"
)

// blockerLogInterval is how often a slot creation that is still waiting is logged.
const blockerLogInterval = 10 * time.Second

// CreateSlot creates the slot and passes it to use. If use fails, the slot is dropped.
func (p Provisioner) CreateSlot(ctx context.Context, repl *replconn.Conn, use func(replconn.CreatedSlot) error) error {
	name := p.DB.Slot
	if !p.AutoSetup {
		return setupNeeded("slot", name, p.DB.CreateSlotSQL())
	}
	stopLogging := LogBlockers(ctx, p.DB, repl.PID(), p.Log)
	slot, err := repl.CreateSlot(ctx, p.DB.Failover)
	stopLogging()
	if client.NoFreeSlot(err) { // prefer RequireFreeSlot's error, which says how to fix that
		if limitErr := p.DB.RequireFreeSlot(ctx); limitErr != nil {
			return limitErr
		}
	}
	if err != nil {
		return client.Wrap(err, "create slot %q (this waits for open transactions)", name)
	}
	if err := use(slot); err != nil {
		// Dropping is safe: this call created the slot, and nothing has read from it.
		if dropErr := repl.DropSlot(context.WithoutCancel(ctx)); dropErr != nil {
			p.Log.Warn("cannot drop the slot of a failed first start", zap.String("slot", name), zap.Error(dropErr))
		}
		return err
	}
	p.Log.Info("slot created", zap.String("slot", name), zap.Stringer("lsn", slot.Start))
	return nil
}

// DropSlot drops the slot if it exists. The caller must hold the lease.
func (p Provisioner) DropSlot(ctx context.Context, repl *replconn.Conn) error {
	if slot, err := p.freeSlot(ctx); err != nil || slot == nil {
		return err
	}
	// A slot that was still being created has ended with its walsender.
	const undefinedObject = "42704"
	if err := repl.DropSlot(ctx); err != nil && !client.HasCode(err, undefinedObject) {
		return client.Wrap(err, "drop slot %q", p.DB.Slot)
	}
	p.Log.Info("slot dropped", zap.String("slot", p.DB.Slot))
	return nil
}

// CheckSlot describes the slot's state for `outboxd check`.
func (p Provisioner) CheckSlot(ctx context.Context) (string, error) {
	name := p.DB.Slot
	slot, err := p.DB.ReadSlot(ctx)
	switch {
	case err != nil:
		return "", err
	case slot == nil && p.AutoSetup:
		return fmt.Sprintf("%q is absent; the first start will create it", name), p.DB.RequireFreeSlot(ctx)
	case slot == nil:
		return "", setupNeeded("slot", name, p.DB.CreateSlotSQL())
	case slot.Invalidated && slot.Database == p.DB.Database():
		return "", validate.SlotInvalidated(p.DB, slot, nil)
	}
	if err := validate.SlotUsable(p.DB.Objects, slot, p.DB.Database()); err != nil {
		return "", err
	}
	return fmt.Sprintf("%q exists, confirmed at %s", name, slot.Confirmed), nil
}

// ClaimSlot prepares the slot for streaming. The caller must hold the lease.
func (p Provisioner) ClaimSlot(ctx context.Context, repl *replconn.Conn) error {
	slot, err := p.freeSlot(ctx)
	if err != nil {
		return err
	}
	if slot == nil {
		return fmt.Errorf("slot %q was dropped just now", p.DB.Slot)
	}
	if p.DB.Failover && !slot.Failover {
		if err := p.EnableFailover(ctx, repl); err != nil {
			return err
		}
	}
	if !p.DB.Failover && !slot.Failover {
		return nil
	}

	// The server sends WAL to a failover slot only after the standbys in synchronized_standby_slots have confirmed that
	// WAL. After a promotion, the setting often still names the slot of a standby that is not connected.
	inactive, err := p.DB.InactiveStandbySlots(ctx)
	if inactive != "" {
		p.Log.Warn("the server sends nothing while it waits for disconnected standbys: reconnect them, or remove them from synchronized_standby_slots",
			zap.String("slot", p.DB.Slot), zap.String("standby_slots", inactive))
	}
	return err
}

// FreeSlotAfterScan frees the slot after a scan of the WAL, whose walsender may not have exited yet.
func (p Provisioner) FreeSlotAfterScan(ctx context.Context) error {
	_, err := p.freeSlot(ctx)
	return err
}

// freeSlot ends the slot's stale walsender. It returns the slot as it was before, or nil if it does not exist.
func (p Provisioner) freeSlot(ctx context.Context) (*catalog.Slot, error) {
	slot, err := p.DB.ReadSlot(ctx)
	if err != nil {
		return nil, err
	}
	return slot, p.EndStaleWalsender(ctx, slot)
}

// EndStaleWalsender terminates a walsender left by a previous holder of the lease. The caller holds the lease, so any
// other session with this connector's name is stale. slot may be nil.
func (p Provisioner) EndStaleWalsender(ctx context.Context, slot *catalog.Slot) error {
	if p.DB.Temporary { // a temporary slot belongs to a session of this process, which is not stale
		return nil
	}
	slot, err := p.AwaitExitingWalsender(ctx, slot)
	if err != nil {
		return err
	}
	if slot == nil || slot.ActivePID == 0 {
		return nil
	}
	if slot.ActiveApp != p.client.Application {
		return fmt.Errorf("slot %q is in use by pid %d (application %q): waiting for it",
			p.DB.Slot, slot.ActivePID, slot.ActiveApp)
	}
	p.Log.Info("terminating the walsender of a previous session", zap.String("slot", p.DB.Slot),
		zap.Int32("pid", slot.ActivePID))
	// With the second argument, the call waits for the process to exit.
	_, err = p.DB.Exec(ctx, "SELECT pg_terminate_backend($1, $2)",
		slot.ActivePID, client.WalsenderExitTime.Milliseconds())
	if client.PermissionDenied(err) { // OUTBOXD_SOURCE_USER changed; wal_sender_timeout will end the session
		return fmt.Errorf("slot %q is in use by pid %d of another role, which this role may not terminate: waiting for it",
			p.DB.Slot, slot.ActivePID)
	}
	return client.Wrap(err, "terminate the walsender with pid %d", slot.ActivePID)
}

// AwaitExitingWalsender waits briefly while the slot's reader has no application_name. That may be a walsender that is
// exiting, which loses its name before it releases the slot. It returns the slot's state, or nil if the slot is gone.
func (p Provisioner) AwaitExitingWalsender(ctx context.Context, slot *catalog.Slot) (_ *catalog.Slot, err error) {
	deadline := time.Now().Add(client.WalsenderExitTime)
	delay := retry.NewBackoff(5*time.Millisecond, 50*time.Millisecond)
	for slot != nil && slot.ActivePID != 0 && slot.ActiveApp == "" && time.Now().Before(deadline) {
		if err := delay.Wait(ctx); err != nil {
			return nil, context.Cause(ctx)
		}
		slot, err = p.DB.ReadSlot(ctx)
		if err != nil {
			return nil, err
		}
	}
	return slot, nil
}

// EnableFailover makes the slot a failover slot. Without AutoSetup it returns a fault with a psql command instead,
// because only a replication connection can alter a slot.
func (p Provisioner) EnableFailover(ctx context.Context, repl *replconn.Conn) error {
	if !p.AutoSetup {
		c := p.DB.Config()
		params := url.Values{
			"host":        {c.Host},
			"port":        {fmt.Sprint(c.Port)},
			"user":        {c.User},
			"dbname":      {c.Database},
			"replication": {"database"},
		}
		if host, port, err := net.SplitHostPort(p.client.PinnedAddr); err == nil { // the primary among several hosts
			params.Set("host", host)
			params.Set("port", port)
		}
		uri := "postgres://?" + strings.ReplaceAll(params.Encode(), "+", "%20") // libpq does not read + as a space
		return setupNeeded("failover property of slot", p.DB.Slot,
			"psql "+cmdline.ShellQuote(uri)+" -c "+cmdline.ShellQuote(repl.EnableFailoverCommand()))
	}
	if err := repl.EnableFailover(ctx); err != nil {
		return err
	}
	p.Log.Info("the slot is now a failover slot", zap.String("slot", p.DB.Slot))
	return nil
}

// LogBlockers periodically logs the transactions that a slot creation in session pid is waiting for. It uses db until
// stop returns.
func LogBlockers(ctx context.Context, db *catalog.Conn, pid uint32, log *zap.Logger) (stop func()) {
	const message = "the slot has not been created yet: the server is waiting for an open transaction to end"
	return session.InBackground(func(running context.Context) {
		for retry.Sleep(running, blockerLogInterval) == nil {
			// The query uses ctx, which stop does not cancel, because canceling a query closes db.
			blockers, err := db.Blockers(ctx, pid)
			if err != nil || len(blockers) == 0 {
				log.Warn(message, zap.String("slot", db.Slot), zap.String("see", "pg_stat_activity, xact_start"),
					zap.Error(err))
			}
			for _, b := range blockers {
				fields := []zap.Field{
					zap.String("slot", db.Slot),
					zap.Int32("pid", b.PID),
					zap.String("user", b.User),
					zap.String("application_name", b.Application),
				}
				if b.Seconds > 0 {
					age := time.Duration(b.Seconds * float64(time.Second))
					fields = append(fields, zap.Duration("open_for", age.Round(time.Second)))
				}
				log.Warn(message, fields...)
			}
		}
	})
}
