package chaos

import (
	"math/rand/v2"
	"strings"
	"syscall"

	"github.com/outboxd/outboxd/test/harness"
)

// Settings that must not disturb delivery, each a name followed by its values. A change lasts until the next one.
var (
	postgresSettings = []string{
		"wal_sender_timeout 5s 10s 60s 0", "logical_decoding_work_mem 64kB 64MB", "DateStyle ISO German", "TimeZone UTC Asia/Tokyo",
		"bytea_output hex escape", "wal_compression off pglz", "checkpoint_timeout 30s 5min", "default_toast_compression pglz lz4",
	}
	mysqlSettings = []string{
		"binlog_transaction_compression ON OFF", "binlog_checksum CRC32 NONE", "max_binlog_size 65536 1073741824",
		"binlog_rows_query_log_events ON OFF", "net_write_timeout 5 60", "time_zone '+09:00' '+00:00'", "binlog_row_value_options 'PARTIAL_JSON' ''",
	}
	topicSettings = []string{
		"compression.type producer gzip zstd uncompressed", "segment.ms 10000 604800000", "message.timestamp.type CreateTime LogAppendTime",
	}
	outboxdSettings = []string{
		"OUTBOXD_KAFKA_COMPRESSION none gzip snappy lz4 zstd", "OUTBOXD_KAFKA_LINGER 0s 5ms 200ms", "OUTBOXD_KAFKA_BATCH_BYTES 4KiB 1MiB",
		"OUTBOXD_BUFFER_EVENTS 100 50000", "OUTBOXD_BUFFER_BYTES 128KiB 32MiB", "OUTBOXD_CHECKPOINT_INTERVAL 50ms 1s 3s",
		"OUTBOXD_CHECKPOINT_MAX_EVENTS 50 10000", "OUTBOXD_ON_STOP exit hold", "OUTBOXD_START auto resume",
	}
)

func pickValue(random *rand.Rand, setting string) (name, value string) {
	words := strings.Fields(setting)
	return words[0], pick(random, words[1:]...)
}

func (r *run) tuneDatabase(random *rand.Rand) func() {
	for range 3 {
		if r.postgres() != nil {
			name, value := pickValue(random, pick(random, postgresSettings...))
			r.detail("%s = %s", name, value)
			r.setPostgres(name, value)
		} else {
			name, value := pickValue(random, pick(random, mysqlSettings...))
			r.detail("%s = %s", name, value)
			r.exec("SET PERSIST " + name + " = " + value)
		}
	}
	return nil
}

func (r *run) tuneTopics(random *rand.Rand) func() {
	name, value := pickValue(random, pick(random, topicSettings...))
	r.detail("%s = %s", name, value)
	r.setTopics(name, value)
	return nil
}

// setTopics changes the first topic of each connector.
func (r *run) setTopics(name, value string) {
	for _, c := range r.connectors {
		harness.SetTopicConfig(r.t, c.topics[0], name, value)
	}
}

// exceedTopicLimit makes Kafka reject an event. The limit stays until a connector has stopped because of it.
func (r *run) exceedTopicLimit(*rand.Rand) func() {
	r.justify("event_refused")
	for _, c := range r.connectors {
		harness.SetTopicConfig(r.t, c.topics[0], "max.message.bytes", "20000")
		c.limited = true
	}
	r.insert(60000)
	return nil
}

// lockAccount rejects outboxd's new connections. An instance that has been active retries; any other exits.
func (r *run) lockAccount(*rand.Rand) func() {
	r.justify("access_denied")
	lock, unlock := "ALTER ROLE cdc NOLOGIN", "ALTER ROLE cdc LOGIN"
	if my := r.mysql(); my != nil {
		lock, unlock = "ALTER USER "+my.Name+" ACCOUNT LOCK", "ALTER USER "+my.Name+" ACCOUNT UNLOCK"
	}
	r.exec(lock)
	r.primary.KillLogReaders(r.t)
	return func() { r.exec(unlock) }
}

// omitColumnNames removes the column names from the binlog, so that DDL can make unread rows undecodable.
func (r *run) omitColumnNames(*rand.Rand) func() {
	r.justify("schema_unknown")
	r.exec("SET GLOBAL binlog_row_metadata = MINIMAL")
	return func() { r.exec("SET GLOBAL binlog_row_metadata = FULL") }
}

// logStatement inserts a row that the binlog has only as a statement.
func (r *run) logStatement(*rand.Rand) func() {
	r.justify("statement_logged")
	insert, _ := r.insertSQL(0)
	r.exec("SET SESSION binlog_format = STATEMENT", insert)
	return nil
}

// tuneOutboxd is a rolling update of the transient host.
func (r *run) tuneOutboxd(random *rand.Rand) func() {
	tuning := map[string]string{}
	for _, setting := range outboxdSettings {
		name, value := pickValue(random, setting)
		tuning[name] = value
	}
	r.detail("%v", tuning)
	for _, in := range r.transient.instances {
		in.tuning = tuning
	}
	r.restartTransient()
	return nil
}

// misconfigureOutboxd restarts the transient host with a setting that stops it, at the latest once it is active.
func (r *run) misconfigureOutboxd(random *rand.Rand) func() {
	mistake := pick(random,
		[2]string{"OUTBOXD_BUFFER_BYTES=16M", "config_invalid"},
		[2]string{"OUTBOXD_SOURCE_PASSWORD=not-the-password", "access_denied"},
		[2]string{"OUTBOXD_COLUMN_PAYLOAD=body", "table_unusable"},
		[2]string{"OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=1KiB", "event_refused"},
	)
	r.detail("%s", mistake[0])
	r.justify(mistake[1])
	r.restartTransient(mistake[0])
	r.insert(2000)
	return func() { r.restartTransient() }
}

// restartTransient stops the transient host's instances with SIGTERM and starts them again.
func (r *run) restartTransient(settings ...string) {
	if r.round.begun > 1 { // another fault may delay the acknowledgements
		r.justify("drain_incomplete")
	}
	r.transient.signal(syscall.SIGTERM)
	for _, in := range r.transient.instances {
		r.await(in.name+" exits after SIGTERM", func() bool { return !in.process.Running() })
		if in.process.Wait(r.t) > 0 { // -1 if it had not installed its signal handler yet
			r.lastWords(in.name, in.process)
		}
		r.start(in, settings...)
	}
}
