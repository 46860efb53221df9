package debezium

import "strings"

// listChanges warns about what the connector does, apart from publishing events, that outboxd does differently or
// not at all.
func (tr *translator) listChanges() {
	if tr.is("errors.tolerance", "all") {
		tr.warn("errors.tolerance", "the connector drops events that it cannot publish, but a bad event now stops the stream: choose OUTBOXD_ON_REJECT=stop, dead-letter (park it and its aggregate; not on Event Hubs) or skip (drop it)")
	}
	if tr.is("event.processing.failure.handling.mode", "warn", "skip", "ignore") {
		tr.warn("event.processing.failure.handling.mode", "a change that cannot be decoded now stops the stream instead of being skipped")
	}
	if tr.is("provide.transaction.metadata", "true") {
		tr.warn("provide.transaction.metadata", "the transaction topic ends: to identify each event's transaction, add position to OUTBOXD_HEADERS")
	}
	if tr.has("heartbeat.interval.ms") && !tr.is("heartbeat.interval.ms", "0") {
		tr.warn("heartbeat.interval.ms", "the heartbeat topic ends: monitor /metrics instead")
	}
	if tr.is("snapshot.mode", "always", "when_needed") {
		tr.warn("snapshot.mode", "outboxd never takes a snapshot on its own: if its position is lost, it stops and offers `outboxd recover`")
	}
	if tr.is("snapshot.mode", "initial_only") {
		tr.warn("snapshot.mode", "the connector stops after its snapshot, but outboxd streams")
	}

	// These options get a warning whatever their value is.
	const gtidFilter = "no longer filters transactions: outboxd publishes the rows that originate on every server"
	for _, change := range []Note{
		{"heartbeat.action.query", "is no longer run, because outboxd advances its position without it"},
		{"signal.data.collection", "signals are no longer read: use outboxd's commands"},
		{"notification.enabled.channels", "notifications end: see /status and the log"},
		{"gtid.source.includes", gtidFilter},
		{"gtid.source.excludes", gtidFilter},
		{"slot.stream.params", "is not passed to the plugin, so outboxd also publishes any rows that it filters"},
		{"database.initial.statements", "is no longer run"},
	} {
		if tr.has(change.Option) {
			tr.warn(change.Option, change.Reason)
		}
	}

	if tr.result.Kind != "postgres" && !tr.is("include.schema.changes", "false") {
		const ends = "the schema change topic ends"
		tr.warnGeneral(ends, "include.schema.changes", ends)
	}

	const skipped = "skipped.operations"
	for operation := range strings.SplitSeq(tr.peek(skipped), ",") {
		if strings.TrimSpace(operation) == "c" { // Debezium's code for "create"
			tr.reject(skipped, "skips inserts, so the connector publishes no new events, but outboxd would")
		}
	}
}
