package debezium

import "strings"

// This file tells the user of import-debezium what will change once outboxd replaces the Debezium connector.

// listChanges warns about what the connector does, apart from publishing events, that outboxd does differently or
// not at all.
func (tr *translator) listChanges() {
	const (
		rejectChoices = "a bad event now stops the stream: choose OUTBOXD_ON_REJECT=stop, dead-letter (park it and its aggregate) or skip (drop it)"
		gtidFilter    = "no longer filters transactions: outboxd publishes the rows that originate on every server"
	)

	if tr.is("errors.tolerance", "all") {
		tr.warn("errors.tolerance", "the connector drops events that it cannot publish, but "+rejectChoices)
	}
	if tr.is("event.processing.failure.handling.mode", "warn", "skip", "ignore") {
		tr.warn("event.processing.failure.handling.mode",
			"a change that cannot be decoded now stops the stream instead of being skipped")
	}
	if tr.is("provide.transaction.metadata", "true") {
		tr.warn("provide.transaction.metadata",
			"the transaction topic ends: to identify each event's transaction, add position to OUTBOXD_HEADERS")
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

// listProducerChanges warns about the producer's settings, given or default, that outboxd has no variable to reproduce.
func (tr *translator) listProducerChanges() {
	if !tr.hasWorker && !tr.server { // Debezium Server has no worker, and so no second file
		tr.warnGeneral("the worker's producer options are unknown", workerPrefix+"producer.*",
			"is assumed to have the defaults, such as compression.type=none and a max.request.size of 1 MiB: pass --worker-config if it does not")
	}
	if option := tr.clientOption(producer, "client.id"); !tr.is(option, "outboxd") {
		tr.warnGeneral("the client id changes", option,
			"becomes outboxd: update any quota or dashboard that names the connector's client id")
	}

	// Kafka Connect turns idempotence off by default. Debezium Server keeps the Java client's default, which is on.
	idempotence := tr.clientOption(producer, "enable.idempotence")
	offByDefault := !tr.has(idempotence) && !tr.server
	if offByDefault || tr.is(idempotence, "false") {
		tr.warnGeneral("the producer is idempotent", idempotence,
			"is always true in outboxd: brokers before Kafka 3.0 may require the IdempotentWrite ACL")
	}

	tr.warnGeneral("the wait for a missing topic is limited", tr.clientOption(producer, "max.block.ms"),
		"no longer decides how long an event waits for a missing topic: after OUTBOXD_REJECT_AFTER, OUTBOXD_ON_REJECT applies")
	if option := tr.clientOption(producer, "acks"); tr.is(option, "0", "1") {
		tr.warn(option, "is always all in outboxd: events wait while a partition has fewer in-sync replicas than min.insync.replicas")
	}
	for _, codec := range []string{"gzip", "lz4", "zstd"} {
		if option := tr.clientOption(producer, "compression."+codec+".level"); tr.has(option) {
			tr.warn(option, "is not imported: outboxd compresses at a fixed level")
		}
	}
}
