package main

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/recovery"
	"github.com/outboxd/outboxd/internal/base/expect"
)

func TestRecoveryText(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		change func(*recovery.Report)
		err    error
		want   string
	}{
		"a dry run": {
			change: func(r *recovery.Report) { r.DryRun, r.Published, r.Position = true, 0, "" },
			want: `Recoverable: slot "s" is gone. The recovery will publish 3 events that Kafka lacks. It will create slot "s". ` +
				`Consumers get the events in order. No event is lost, unless its row was deleted before outboxd could publish it. ` +
				`This was a dry run, which changed nothing. To recover, run: outboxd recover --env-file shop.env`,
		},
		"a success": {
			want: `Recovered: published 3 events that Kafka lacked. It created slot "s". ` +
				`Consumers get the events in order. No event is lost, unless its row was deleted before outboxd could publish it. Then run: outboxd verify --env-file shop.env`,
		},
		"repeats, rows that stay, and a risk": {
			change: func(r *recovery.Report) {
				r.Actions, r.Repeats, r.Overtaken.Count, r.Risks = nil, 2, 1, []string{"Some may be lost."}
				r.Rows.Skipped, r.Rows.Expired = 2, 1
			},
			want: `Recovered: published 3 events that Kafka lacked. ` +
				`It did not publish 2 excluded rows (skipped or dropped), or 1 unknown row (may have expired). ` +
				`Consumers get 1 event out of order, after a later one of the same key. They may have seen 2 of them before, under the same ids. ` +
				`Some may be lost. Then run: outboxd verify --env-file shop.env`,
		},
		"the step that releases parked events counts them": {
			change: func(r *recovery.Report) { r.Actions, r.Published, r.Rows.Parked, r.Parked = nil, 2, 5, 1 },
			want: `Recovered: published 2 events that Kafka lacked. ` +
				`Consumers get the events in order. No event is lost, unless its row was deleted before outboxd could publish it. Then run: outboxd verify --env-file shop.env`,
		},
		"a rejected event is skipped": {
			change: func(r *recovery.Report) { r.Actions, r.Published = nil, 2 },
			want: `Recovered: published 2 events that Kafka lacked. Consumers get the events in order. ` +
				`It could not publish 1 further event, and the warnings in its log say why. Then run: outboxd verify --env-file shop.env`,
		},
		"rows vanish": {
			change: func(r *recovery.Report) { r.Actions, r.Published, r.Vanished = nil, 0, 3 },
			err:    fault.New(fault.CodeVerifyDiffers, fault.ExitFailure, nil, "rows were deleted"),
			want: `Incomplete: no event was published. ` +
				`The events of 3 rows are lost, because those were deleted during the recovery. Then run: outboxd verify --env-file shop.env`,
		},
		"a refusal speaks for itself": {
			change: func(r *recovery.Report) { r.Published, r.Position = 0, "" },
			err:    fault.New(fault.CodeDecisionNeeded, fault.ExitConfig, nil, "slot is gone"),
		},
	} {
		r := &recovery.Report{
			Needed: true, Rows: recovery.Counts{Delivered: 45, FromTable: 2, FromLog: 1}, Published: 3, Position: "p",
			Story: recovery.Story{
				Problem: `slot "s" is gone`, InOrder: true, Command: "outboxd recover", Afterwards: fault.Run("Then run:", "outboxd verify"),
				Actions: []recovery.Deed{{Planned: `It will create slot "s".`, Done: `It created slot "s".`}},
			},
		}
		if c.change != nil {
			c.change(r)
		}
		text := (&process{envFile: "shop.env"}).recoveryText(r, c.err)
		expect.Equal(t, name, strings.Join(strings.Fields(text), " "), c.want)
	}
}
