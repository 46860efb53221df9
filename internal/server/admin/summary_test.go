package admin

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source/database"
)

var (
	errLost     = fault.Position(fault.CodePositionLost, "Create a new slot.", errors.New("42704"), "slot %q is gone", "orders")
	errRejected = fault.Refused("Raise the limit.", nil, "too large")
)

func checkHeadline(t *testing.T, headline string) {
	t.Helper()
	if len([]rune(headline)) > 160 || !strings.HasSuffix(headline, ".") || strings.Contains(headline, ". ") || strings.Contains(headline, "\n") {
		t.Errorf("the headline is not one short sentence: %q", headline)
	}
}

const (
	delayed = "Events wait. They are safe for as long as the table or the log keeps them."
	atRisk  = "Events are at risk: the outbox table may have the only copy of the unpublished ones, so do not delete its rows."
)

func TestSummaryOfEachState(t *testing.T) {
	missing := fault.Join(fault.Detail("Missing: some."), fault.Run("", "outboxd verify"))
	t.Parallel()
	type texts struct{ headline, detail, todo string }
	const recovers = " Publishing then continues automatically."
	const onlyActiveKnows = "Only the active instance knows whether events are delayed, parked or at risk."
	const wait, missingRisk = eventsWait + " ", "Events are at risk until they are published again. "
	diskFull := errors.New("disk full")
	waitFor := func(what string) *database.Wait { return &database.Wait{For: what, Since: ago(7 * time.Second)} }
	for name, tt := range map[string]struct {
		instance Instance
		want     texts
	}{
		"starting": {Instance{Status: pipeline.Status{State: pipeline.Starting}}, texts{"Starting.", wait + "It is connecting, and opening the database's log. There is nothing to do yet.", ""}},
		"starting slowly": {Instance{Status: pipeline.Status{State: pipeline.Starting, Wait: waitFor("the sink to open")}},
			texts{"Starting.", wait + "Waiting for the sink to open (7s so far).", ""}},
		"retrying slowly": {Instance{Status: pipeline.Status{State: pipeline.Starting, Err: diskFull, Wait: waitFor("the sink to open")}},
			texts{"Publishing is interrupted because of an error.", wait + "Last error: disk full. The current retry is waiting for the sink to open (7s so far).", ""}},
		"slow save": {Instance{Status: pipeline.Status{State: pipeline.Active, CaughtUp: true, LastRead: now, Wait: waitFor("a save")}},
			texts{"Waiting for a save.", wait + "That has taken 7s so far. Caught up with the database.", ""}},
		"blocked commit": {Instance{Status: pipeline.Status{State: pipeline.Active, LastRead: now, Wait: waitFor("a commit"), Blocker: "no coordinator", BlockerFix: fault.Do("Start it.")}},
			texts{"No coordinator.", wait + "Waiting for a commit.", "Start it." + recovers}},
		"draining slowly": {Instance{Status: pipeline.Status{State: pipeline.Draining, Wait: waitFor("a save")}},
			texts{"Stopping, with 0 events in flight.", wait + "Waiting for a save (7s so far). The wait ends after OUTBOXD_DRAIN_TIMEOUT.", ""}},
		"standby": {Instance{Status: pipeline.Status{State: pipeline.Standby, Holder: "pid 7 on 10.0.0.1"}},
			texts{"This instance is a standby, and another one is active.", onlyActiveKnows, ""}},
		"standby that knows the active instance": {Instance{Status: pipeline.Status{State: pipeline.Standby, Active: &pipeline.ActiveInstance{Host: "web-2", Address: ":8080"}}},
			texts{"This instance is a standby, and the active one is on web-2.", onlyActiveKnows, ""}},
		"standby without a known holder": {Instance{Status: pipeline.Status{State: pipeline.Standby}},
			texts{"This instance is a standby, and another one is active.", onlyActiveKnows, ""}},
		"caught up": {Instance{Status: pipeline.Status{State: pipeline.Active, CaughtUp: true, LastRead: now}}, texts{"Caught up with the database.", nothingToDo, ""}},
		"lagging": {Instance{Status: pipeline.Status{State: pipeline.Active, InFlightEvents: 12, CaughtUpAt: ago(3210 * time.Millisecond), LastDelivered: now}},
			texts{"Publishing, 3.21s behind, with 12 events in flight.", noneAtRisk, ""}},
		"snapshot": {Instance{Snapshot: &database.Snapshot{Table: "public.outbox", Rows: 1000, Estimate: 3000}, Status: pipeline.Status{State: pipeline.Active, LastRead: now}},
			texts{"Publishing the initial snapshot: 1000 of about 3000 rows read.", noneAtRisk + " Reading public.outbox; the log is read afterwards.", ""}},
		"parked": {Instance{Status: pipeline.Status{State: pipeline.Active, CaughtUp: true, LastRead: now, ParkedEvents: 9,
			Parked: []checkpoint.Parked{{Table: "outbox", Event: "7", Reason: "null_key", Since: ago(time.Hour)}}}, ParkedFix: fault.Do("Release it.")},
			texts{"9 events are parked: event 7 in outbox has no key.", ParkedAreSafe + " Later events do not wait for it, because it has no usable topic or key.", "Release it."}},
		"parked for a deleted topic": {Instance{Status: pipeline.Status{State: pipeline.Active, CaughtUp: true, LastRead: now, ParkedEvents: 1},
			ParkedFix: fault.Join(fault.Risk("Its events are gone."), fault.Do("Recover."))},
			texts{"1 event is parked.", "Its events are gone.", "Recover."}},
		"parked and missing": {Instance{Status: pipeline.Status{State: pipeline.Active, CaughtUp: true, LastRead: now, ParkedEvents: 9,
			Parked: []checkpoint.Parked{{Table: "outbox", Event: "7", Topic: "orders", Reason: "unknown_topic", Whole: true, Since: ago(time.Hour)}}}, Missing: &missing},
			texts{"Some earlier events are missing from Kafka, and 9 events are parked.", missingRisk +
				"Parking began because topic \"orders\" was not found. Later events of that topic are parked too, and other topics are published. Missing: some.",
				"Run `outboxd verify`."}},
		"stopped replica": {Instance{Status: pipeline.Status{State: pipeline.Active, LastRead: now,
			Standstill: &database.Standstill{Advice: fault.Join(fault.Advice{Found: "replication has stopped"}, fault.Do("Start it."))}}},
			texts{"Replication has stopped.", eventsWait, "Start it."}},
		"a refused login keeps the checkpoint from being saved": {Instance{Status: pipeline.Status{State: pipeline.Active, LastRead: now,
			SaveErr: fault.Config(fault.CodeAccessDenied, "Correct the password.", nil, "the broker rejected the login")}},
			texts{"The broker rejected the login (access_denied).",
				"No events are lost. The checkpoint cannot be saved, and reading stops when OUTBOXD_CHECKPOINT_MAX_EVENTS events are unsaved.", "Correct the password." + recovers}},
		"a poller is running": {Instance{MarkedElsewhere: ago(time.Second), Status: pipeline.Status{State: pipeline.Active, CaughtUp: true, LastRead: now}},
			texts{"Publishing, but something else marks new rows as sent.",
				"No event is lost, but if it is a poller, events are published twice and out of order. The last such row was found 1s ago.",
				"Stop the poller, and keep deployments and schedulers from starting it again."}},
		"missing": {Instance{Status: pipeline.Status{State: pipeline.Active, CaughtUp: true, LastRead: now}, Missing: &missing},
			texts{"Publishing, but some earlier events are missing from Kafka.", missingRisk + "Missing: some.", "Run `outboxd verify`."}},
		"missing during an outage": {Instance{Status: pipeline.Status{State: pipeline.Active, CaughtUp: true, LastRead: now}, Missing: &missing, KafkaOutage: &Outage{now, errors.New("refused")}},
			texts{"Kafka is unreachable; no events are pending.", missingRisk + "No broker responds: refused. Missing: some.",
				"Check that the brokers are running and reachable from this host. Publishing then continues automatically. Run `outboxd verify`."}},
		"retention limit is near": {Instance{Status: pipeline.Status{State: pipeline.Active, CaughtUpAt: ago(time.Hour), LastRead: now, Retention: database.Retention{Limit: &database.Limit{Left: 72004, Shrink: 10}}, ParkedEvents: 9}},
			texts{"In 2h0m0s the database will delete log that outboxd still needs.",
				"Events are at risk: once the database has deleted its log, the table has their only copy, so do not delete its rows. " +
					"Publishing, 1h0m0s behind, with 0 events in flight. Also, 9 events are parked, as `outboxd parked list` shows.",
				"Find the cause of the delay."}},
		"silent source": {Instance{Status: pipeline.Status{State: pipeline.Active}},
			texts{"Publishing is stalled: the database is not sending data.", wait + "No data from the source for 1m2s.", "Check that the database is reachable." + recovers}},
		"stuck reader": {Instance{Status: pipeline.Status{State: pipeline.Active, LastRead: now, BatchReceivedAt: ago(50 * time.Second)}},
			texts{"Publishing is stalled: a batch has not reached the sink.", wait + "A batch read 50s ago has not reached the sink.",
				"Check the latest warnings in the log. If there are none, restart outboxd and report a bug."}},
		"stuck sink": {Instance{Status: pipeline.Status{State: pipeline.Active, InFlightEvents: 5}},
			texts{"Publishing is stalled: the sink is not acknowledging events.", wait + "No acknowledgement from the sink for 1m2s, 5 events in flight.",
				"Check that the destination is reachable and accepts writes." + recovers}},
		"blocked briefly": {Instance{Status: pipeline.Status{State: pipeline.Active, InFlightEvents: 5, LastDelivered: now, Blocker: "no topic", BlockerFix: fault.Do("Create it.")}},
			texts{"No topic.", wait + "Waiting for the sink to accept 5 events.", "Create it." + recovers}},
		"blocked": {Instance{Status: pipeline.Status{State: pipeline.Active, InFlightEvents: 5, Blocker: "no topic", BlockerFix: fault.Do("Create it.")}},
			texts{"Publishing is stalled: no topic.", wait + "No acknowledgement from the sink for 1m2s, 5 events in flight: no topic.", "Create it." + recovers}},
		"saves fail": {Instance{Status: pipeline.Status{State: pipeline.Active, LastRead: now, SaveErr: diskFull, UnsavedEvents: 1}},
			texts{"Publishing is stalled: the checkpoint cannot be saved.", wait + "No checkpoint saved for 1m2s, 1 event unsaved: disk full.", "Fix the checkpoint store." + recovers}},
		"one save failed": {Instance{Status: pipeline.Status{State: pipeline.Active, LastRead: now, SaveErr: diskFull, UnsavedEvents: 1, LastSaved: now}},
			texts{"Publishing, but the checkpoint cannot be saved.", "No events are lost, but a crash would repeat those since the last save. Last error: disk full. Reading stops when OUTBOXD_CHECKPOINT_MAX_EVENTS events are unsaved.", "Fix the checkpoint store."}},
		"draining": {Instance{Status: pipeline.Status{State: pipeline.Draining, InFlightEvents: 4}}, texts{"Stopping, with 4 events in flight.", eventsWait, ""}},
		"draining and blocked": {Instance{Status: pipeline.Status{State: pipeline.Draining, InFlightEvents: 4, Blocker: "no topic", BlockerFix: fault.Do("Create it.")}},
			texts{"Stopping, with 4 events in flight.", wait + "4 events waiting: no topic. The wait ends after OUTBOXD_DRAIN_TIMEOUT.", "Create it."}},
		"retrying": {Instance{Status: pipeline.Status{State: pipeline.Waiting, Err: errors.New("dial:\n\trefused")}},
			texts{"Publishing is interrupted because of an error.", wait + "Last error: dial: refused. Retrying automatically.", ""}},
		"retrying with a fix": {Instance{Status: pipeline.Status{State: pipeline.Waiting, Err: fault.Config(fault.CodeAccessDenied, "Correct the password.", nil, "wrong password")}},
			texts{"Publishing is interrupted: wrong password (access_denied).", delayed + " Retrying automatically.", "Correct the password."}},
		"stopped": {Instance{Status: pipeline.Status{State: pipeline.Stopped, Err: errLost}},
			texts{`Publishing stopped: slot "orders" is gone (position_lost).`, "Cause: 42704. " + atRisk + " There is no automatic retry.", "Create a new slot."}},
		"held": {Instance{Status: pipeline.Status{State: pipeline.Held, Err: errLost, NextRetryAt: now.Add(42 * time.Minute)}},
			texts{`Publishing stopped: slot "orders" is gone (position_lost).`, "Cause: 42704. " + atRisk + " The next automatic retry is in 42m0s, and succeeds only if the cause is fixed by then.", "Create a new slot."}},
		"paused": {Instance{PauseWarning: "Watch the disk.", Status: pipeline.Status{State: pipeline.Paused, Paused: &checkpoint.Paused{By: "ann@box", Why: "a\nmigration", At: ago(time.Hour)}}},
			texts{"Publishing is paused.", wait + "Paused by ann@box at 2026-11-30T11:00:00Z (a migration). Nothing is read or published, even after a restart. Watch the disk.", ""}},
		"paused while the database is down": {Instance{Status: pipeline.Status{State: pipeline.Waiting, CheckpointKnown: true, Err: errors.New("refused"), Paused: &checkpoint.Paused{By: "ann@box", At: ago(time.Hour)}}},
			texts{"Publishing is paused.", wait + "Paused by ann@box at 2026-11-30T11:00:00Z. Nothing is read or published, even after a restart. Last error: refused.", ""}},
		"stopped on request": {Instance{Status: pipeline.Status{State: pipeline.Stopped}}, texts{"Stopped on request.", eventsWait, ""}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			tt.instance.Since = ago(62 * time.Second)
			s := limits.status(tt.instance, now)
			got := texts{s.Headline, s.Detail, s.Todo}
			checkHeadline(t, got.headline)
			if got != tt.want {
				t.Errorf("got  %q\nwant %q", got, tt.want)
			}
		})
	}
}

func TestMissingTopicIsNotHiddenByAnOlderEntry(t *testing.T) {
	t.Parallel()
	s := limits.status(Instance{Status: pipeline.Status{State: pipeline.Active, LastRead: now, Since: now, ParkedEvents: 2, Parked: []checkpoint.Parked{
		{Table: "outbox", Event: "7", Reason: "too_large", Since: ago(time.Hour)},
		{Table: "outbox", Event: "9", Topic: "orders", Reason: "unknown_topic", Since: now},
	}}}, now)
	expect.Equal(t, "headline", s.Headline, `2 events are parked: topic "orders" was not found.`)
}

func TestFirstLineNamesADeletedTopic(t *testing.T) {
	t.Parallel()
	parked := limits.status(Instance{ParkedFix: cmdline.DeletedTopic, Status: pipeline.Status{State: pipeline.Active, LastRead: now, Since: now, ParkedEvents: 2,
		Parked: []checkpoint.Parked{{Topic: "orders", Whole: true, Reason: sink.ReasonUnknownTopic}}}}, now)
	expect.Equal(t, "headline with dead letters", parked.Headline, `Topic "orders" was deleted, and 2 events are parked.`)

	refusal := &sink.Refusal{Reason: sink.ReasonUnknownTopic, Detail: `topic "orders" was deleted`, Advice: cmdline.DeletedTopic}
	stopped := held(fault.New(fault.CodeEventRefused, fault.ExitRefused, pipeline.Rejection{Err: refusal}, "an event was rejected", refusal.Advice),
		&checkpoint.Refused{Table: "outbox", Tx: "0/1", ID: "7", Reason: refusal.Reason})
	expect.Equal(t, "headline without", stopped.Headline, `Publishing stopped: topic "orders" was deleted (event_refused).`)
	expect.Equal(t, "next command", stopped.Explanation.Next, "outboxd recover")
	expect.Lacks(t, "status", stopped.Sentence, "outboxd skip")
}

func TestReusedIDIsNotBlamedOnTheEvent(t *testing.T) {
	t.Parallel()
	s := held(fault.Refused("Recover.", nil, "the database is behind"), &checkpoint.Refused{Table: "outbox", Tx: "0/1", ID: "7", Reason: checkpoint.ReasonReusedID})
	expect.Prefix(t, "headline", s.Headline, "Publishing stopped: the database is behind")
}

func TestStandbySaysWhereToAsk(t *testing.T) {
	t.Parallel()
	for want, active := range map[string]*pipeline.ActiveInstance{
		"The database shows it as session 7. To ask it, run this on its host:\n  outboxd status\n": nil,
		"To ask it, run this on web-2:\n  outboxd status\n":                                        {Host: "web-2", Address: ":8080"},
		"To ask it, run this on web-2:\n  OUTBOXD_HTTP_ADDR='[::1]:8081' outboxd status\n":         {Host: "web-2", CommandAddress: "[::1]:8081", SharesHost: true},
		"on web-2, with that instance's OUTBOXD_HTTP_ADDR:\n  outboxd status\n":                    {Host: "web-2", SharesHost: true},
	} {
		s := limits.status(Instance{Status: pipeline.Status{State: pipeline.Standby, Holder: "session 7", Active: active}}, now)
		expect.Contains(t, "status", s.Text(unchanged), want)
	}
}

func TestHeadlineOfEachErrorCode(t *testing.T) {
	t.Parallel()
	for code := range faultCauses {
		err := &fault.Error{Code: code, Found: strings.Repeat("a long explanation ", 50)}
		checkHeadline(t, limits.summarize(Instance{Status: pipeline.Status{State: pipeline.Held, Err: err}}, now).headline)
	}
}

func TestHeadlineDescribesTheRejectedEvent(t *testing.T) {
	t.Parallel()
	for want, event := range map[string]RejectedEvent{
		"event 753 in public.outbox is 1.9 MiB; the limit is 1 MiB":               {ID: "753", Reason: "too_large", Size: 2000257},
		"event 753 in public.outbox is 1048577 bytes; the limit is 1048576 bytes": {ID: "753", Reason: "too_large", Size: 1<<20 + 1},
		"event 753 in public.outbox is 600 KiB, too large for its topic":          {ID: "753", Reason: "too_large", Size: 600 << 10},
		"event 753 in public.outbox is too large":                                 {ID: "753", Reason: "too_large"},
		"an event in public.outbox has no key":                                    {Reason: "null_key"},
		"event 0xff00 in public.outbox was rejected":                              {ID: "\xff\x00", Reason: "custom"},
		"event " + strings.Repeat("é ", 19) + "é… in public.outbox was rejected":  {ID: strings.Repeat("é\n", 500)},
	} {
		refused := &checkpoint.Refused{Table: "public.outbox", Tx: "0/2D9DE80", ID: event.ID, Reason: event.Reason}
		got := limits.summarize(Instance{StoppedAtSize: event.Size, MaxEventBytes: 1 << 20, Status: pipeline.Status{State: pipeline.Held, Err: errRejected, StoppedAt: refused}}, now).headline
		checkHeadline(t, got)
		if want = "Publishing stopped: " + want + " (event_refused)."; got != want {
			t.Errorf("got  %q\nwant %q", got, want)
		}
	}
}

func TestRejectionIsStatedOnce(t *testing.T) {
	t.Parallel()
	at := &checkpoint.Refused{Table: "outbox", Tx: "0/1", ID: "7", Reason: "null_key"}
	cause := errors.New("null_key")
	plain := held(fault.Refused("Give it one.", pipeline.Rejection{Err: cause}, `event "7" in outbox was rejected`), at)
	expect.Prefix(t, "detail of a rejection", plain.Detail, "Cause: null_key.")
	unparked := held(fault.Refused("Raise it.", cause, "OUTBOXD_PARK_MAX is reached"), at)
	expect.Prefix(t, "detail of a failure to park", unparked.Detail, "OUTBOXD_PARK_MAX is reached.")

	at.Reason = "too_large"
	err := fault.Refused("Raise it.", pipeline.Rejection{Err: errors.New("the record is 2 MiB")}, "rejected")
	large := limits.status(Instance{StoppedAtSize: 2 << 20, MaxEventBytes: 1 << 20, Status: pipeline.Status{State: pipeline.Held, Err: err, StoppedAt: at}}, now)
	expect.Equal(t, "times the size is stated", strings.Count(large.Sentence, "2 MiB"), 1)
}

func TestSentenceEndsWithTheCommands(t *testing.T) {
	t.Parallel()
	const resume = "`outboxd resume` retries now, but changed variables need a restart."
	for want, r := range map[string]Instance{
		"orders is active since 2026-11-30T11:58:58Z (1m2s). Caught up with the database. " + nothingToDo: {Status: pipeline.Status{State: pipeline.Active, CaughtUp: true, LastRead: now}},
		"To do: Create a new slot. " + resume: {Status: pipeline.Status{State: pipeline.Held, Err: errLost}},
		"To do: Raise the limit. " + resume + " `outboxd skip --id 'it'\\''s'` skips the event.": {Status: pipeline.Status{
			State: pipeline.Held, Err: errRejected, NextRetryAt: ago(time.Second), StoppedAt: &checkpoint.Refused{ID: "it's"}}},
		"`outboxd resume` continues publishing.": {Status: pipeline.Status{State: pipeline.Paused, Paused: &checkpoint.Paused{}}},
		"`outboxd parked list` shows what is parked and why. `outboxd parked release --all` publishes it once the cause is fixed.": {Status: pipeline.Status{
			State: pipeline.Active, LastRead: now, ParkedEvents: 9}},
	} {
		r.Name, r.Since = "orders", ago(62*time.Second)
		if got := limits.status(r, now).Sentence; !strings.HasSuffix(got, want) {
			t.Errorf("got %s\nwant the suffix %s", got, want)
		}
	}
}

func TestEventsAreSaidToBeAtRiskOnlyIfThePositionIsUnusable(t *testing.T) {
	t.Parallel()
	for positionErr, atRisk := range map[error]bool{
		errLost: true,
		pipeline.NoPositionError("there is no checkpoint"):        true,
		errors.New("connection refused"):                          false,
		fault.Config(fault.CodeAccessDenied, "", nil, "password"): false,
	} {
		for _, state := range []pipeline.State{pipeline.Standby, pipeline.Paused} {
			in := Instance{Status: pipeline.Status{State: state, PositionErr: positionErr}}
			text := strings.Join(summary{}.withUncaptured(in).withRisk(in).details, " ")
			expect.Equal(t, "a risk in "+text, strings.Contains(text, uncapturedRisk), atRisk)
			expect.Equal(t, "a doubt in "+text, strings.Contains(text, "cannot tell"), !atRisk)
		}
	}
}
