package debezium

import "strings"

// listChanges warns about what the connector does, apart from publishing events, that outboxd does differently or not at all.
func (i *Import) listChanges() {
	const (
		rejectChoices = "a bad event now stops the stream: choose OUTBOXD_ON_REJECT=stop, dead-letter (park it and its aggregate) or skip (drop it)"
		gtidFilter    = "no longer filters transactions: outboxd publishes the rows that originate on every server"
	)
	for _, c := range []struct {
		option  string
		applies bool
		change  string
	}{
		{"errors.tolerance", i.is("errors.tolerance", "all"), "the connector drops events that it cannot publish, but " + rejectChoices},
		{"event.processing.failure.handling.mode", i.is("event.processing.failure.handling.mode", "warn", "skip", "ignore"), "a change that cannot be decoded now stops the stream instead of being skipped"},
		{"provide.transaction.metadata", i.is("provide.transaction.metadata", "true"), "the transaction topic ends: to identify each event's transaction, add position to OUTBOXD_HEADERS"},
		{"heartbeat.interval.ms", i.has("heartbeat.interval.ms") && !i.is("heartbeat.interval.ms", "0"), "the heartbeat topic ends: monitor /metrics instead"},
		{"heartbeat.action.query", i.has("heartbeat.action.query"), "is no longer run, because outboxd advances its position without it"},
		{"snapshot.mode", i.is("snapshot.mode", "always", "when_needed"), "outboxd never takes a snapshot on its own: if its position is lost, it stops and offers `outboxd recover`"},
		{"snapshot.mode", i.is("snapshot.mode", "initial_only"), "the connector stops after its snapshot, but outboxd streams"},
		{"signal.data.collection", i.has("signal.data.collection"), "signals are no longer read: use outboxd's commands"},
		{"notification.enabled.channels", i.has("notification.enabled.channels"), "notifications end: see /status and the log"},
		{"gtid.source.includes", i.has("gtid.source.includes"), gtidFilter},
		{"gtid.source.excludes", i.has("gtid.source.excludes"), gtidFilter},
		{"slot.stream.params", i.has("slot.stream.params"), "is not passed to the plugin, so outboxd also publishes any rows that it filters"},
		{"database.initial.statements", i.has("database.initial.statements"), "is no longer run"},
	} {
		if c.applies {
			i.warn(c.option, c.change)
		}
	}
	if i.Kind != "postgres" && !i.is("include.schema.changes", "false") {
		const ends = "the schema change topic ends"
		i.warnGeneral(ends, "include.schema.changes", ends)
	}
	const skipped = "skipped.operations"
	for operation := range strings.SplitSeq(i.peek(skipped), ",") {
		if strings.TrimSpace(operation) == "c" {
			i.reject(skipped, "skips inserts, so the connector publishes no new events, but outboxd would")
		}
	}
}
