package pipeline

import (
	"context"
	"errors"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/display"
	"github.com/outboxd/outboxd/internal/base/retry"
)

// schemaWaiter makes the reader wait for the schema of its next row, which Config.Route has found missing from its
// cache of the Schema Registry. The session goes on meanwhile: earlier events are acknowledged and saved, and the
// stream stays open, so the wait causes no duplicates and does not restart a snapshot.
type schemaWaiter struct {
	cfg    *Config
	status *statusBoard

	delay      retry.Backoff
	waitReason string // as it was last logged; "" if there is no wait
}

func newSchemaWaiter(cfg *Config, status *statusBoard) *schemaWaiter {
	return &schemaWaiter{cfg: cfg, status: status, delay: retry.NewBackoff(minRetryDelay, maxRetryDelay)}
}

// rowsRead tells the schema cache that rows have been read, which may be newer than the schemas that it has.
func (w *schemaWaiter) rowsRead() {
	if w.cfg.Schemas != nil {
		w.cfg.Schemas.RowsRead()
	}
}

// await fetches the schema whose absence made Route fail with routeErr, and retries while that schema is unavailable.
// It returns nil once the row can be routed again. If ctx ends first, another call may continue the wait.
func (w *schemaWaiter) await(ctx context.Context, routeErr error) error {
	for {
		err := w.cfg.fetchSchema(ctx, routeErr)
		f := fault.As(err)
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case err == nil:
			w.finish()
			return nil
		case f == nil || f.Code != fault.CodeSchemaUnavailable:
			return err
		case w.status.isHeld():
			// This session is only a retry, and a held engine must not keep the lease while it waits. So end the
			// session. Return only the text of f, because a fault would end the whole run.
			return errors.New(f.Error())
		}

		w.status.setSchemaErr(f)
		if f.Summary() != w.waitReason {
			w.waitReason = f.Summary()
			w.cfg.Log.Warn("waiting for a schema; later events wait too", display.Fields(f)...)
		}
		if w.delay.Wait(ctx) != nil {
			return context.Cause(ctx)
		}
	}
}

// finish reports the end of the current wait, if there is one.
func (w *schemaWaiter) finish() {
	if w.waitReason == "" {
		return
	}
	w.waitReason = ""
	w.delay.Reset()
	w.status.setSchemaErr(nil)
	w.cfg.Log.Info("the wait for a schema has ended")
}
