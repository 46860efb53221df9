package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/app"
)

// skipCommand tells the running instance, if it takes orders and answers. Else it
// takes the lease and stores the decision for whoever starts, or looks again, next.
func skipCommand(ctx context.Context, p *process, args []string) error {
	f, envFile := flags("skip")
	id := f.String("id", "", "the `ID` of the event, as the last log line, status and checkpoint show name it")
	reason := f.String("reason", "", "`TEXT` for the audit line")
	yes := f.Bool("yes", false, "ask nothing")
	asJSON := f.Bool("json", false, "as JSON")
	if err := p.parse(f, args); err != nil {
		return err
	}
	if *id == "" {
		return misuse("skip: give --id ID")
	}
	ctx, cancel := p.brief(ctx)
	defer cancel()
	if err := p.load(*envFile); err != nil {
		return err
	}
	p.loud()
	if err := p.agreed(*yes, "skip", fmt.Sprintf("Leave event %q out? It is not published any more; later events of its aggregate are.", *id)); err != nil {
		return err
	}
	if p.cfg.HTTPToken != nil && p.cfg.HTTPAddr != "" {
		var s app.Steered
		err := p.tell(ctx, "skip", *reason, app.SkipArguments{ID: *id}, &s)
		switch {
		case errors.Is(err, errNobody): // then it does not run, or not here
		case err != nil:
			return err
		case *asJSON:
			return p.printJSON(s)
		default:
			return p.print(fmt.Sprintf("event %q is left out: the running instance was told, and is %s\n", *id, s.State))
		}
	}
	r, err := app.SkipEvent(ctx, p.cfg, *id, *reason, p.log)
	if f := fault.As(err); fault.Is(err, fault.CodeLeaseHeld) {
		held := *f
		held.Fix = "Tell that one: set OUTBOXD_HTTP_TOKEN for both, and OUTBOXD_HTTP_ADDR to where it listens. Or stop it first."
		return &held
	}
	if err != nil {
		return err
	}
	if *asJSON {
		return p.printJSON(r)
	}
	if r.Behind != "" {
		return p.print(fmt.Sprintf("no instance was told; what stands at %s of the log (%s, %s) is left out: the next start goes on behind it\n", r.ID, r.Table, r.Reason))
	}
	return p.print(fmt.Sprintf("no instance was told; event %q of %s (row %d of transaction %s) is left out at the next start, or when a held instance looks again\n", r.ID, r.Table, r.Row, r.Tx))
}
