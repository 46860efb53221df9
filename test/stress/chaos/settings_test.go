package chaos

import (
	"maps"
	"math/rand/v2"
	"strings"

	"github.com/outboxd/outboxd/test/support/harness"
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
	mariadbSettings = []string{
		"log_bin_compress ON OFF", "log_bin_compress_min_len 10 256", "binlog_checksum CRC32 NONE", "max_binlog_size 65536 1073741824",
		"binlog_annotate_row_events ON OFF", "net_write_timeout 5 60", "time_zone '+09:00' '+00:00'", "binlog_commit_wait_count 0 2",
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
		settings := map[string][]string{"postgres": postgresSettings, "mysql": mysqlSettings, "mariadb": mariadbSettings}[r.service]
		name, value := pickValue(random, pick(random, settings...))
		r.detail("%s = %s", name, value)
		switch r.service {
		case "postgres":
			r.setPostgres(name, value)
		case "mysql":
			r.exec("SET PERSIST " + name + " = " + value)
		default:
			r.exec("SET GLOBAL " + name + " = " + value)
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

// setTopics changes the first topic of each permanent connector.
func (r *run) setTopics(name, value string) {
	for _, c := range r.permanent {
		harness.SetTopicConfig(r.t, c.topics[0], name, value)
	}
}

// exceedTopicLimit makes Kafka reject an event. The limit stays until a connector has stopped because of it.
func (r *run) exceedTopicLimit(*rand.Rand) func() {
	for _, c := range r.permanent {
		r.justifyFor(c, "event_refused")
		r.limitTopic(c)
	}
	r.insert(oversized)
	return nil
}

// oversized is the size of a payload that a limited topic rejects.
const oversized = 60000

func (r *run) limitTopic(c *connector) {
	harness.SetTopicConfig(r.t, c.topics[0], "max.message.bytes", "20000")
	c.limited = true
}

func (r *run) raiseTopicLimit(c *connector) {
	r.history.printf("raise max.message.bytes of %s", c.topics[0])
	harness.SetTopicConfig(r.t, c.topics[0], "max.message.bytes", "1048588")
	c.limited = false
}

// omitColumnNames removes the column names from the binlog for a while.
func (r *run) omitColumnNames(*rand.Rand) func() {
	r.setRowMetadata(r.defaultRowMetadata())
	return func() { r.setRowMetadata("FULL") }
}

func (r *run) defaultRowMetadata() string {
	if r.service == "mariadb" {
		return "NO_LOG"
	}
	return "MINIMAL"
}

func (r *run) setRowMetadata(value string) {
	r.detail("binlog_row_metadata = %s", value)
	r.exec("SET GLOBAL binlog_row_metadata = " + value)
}

// logStatement inserts a row that the binlog has only as a statement.
func (r *run) logStatement(*rand.Rand) func() {
	for _, c := range r.permanent {
		r.justifyFor(c, "statement_logged")
	}
	if r.guest != nil { // a trigger could have written to its table
		r.guest.suspect = true
	}
	insert, _ := r.outbox.insertSQL(0)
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
	for _, in := range r.instancesOn(r.transient) {
		in.tuning = maps.Clone(tuning)
		if in.connector == r.guest { // it may not have finished its first start
			delete(in.tuning, "OUTBOXD_START")
		}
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
	instances := r.instancesOn(r.transient)
	r.terminate(instances...)
	for _, in := range instances {
		r.start(in, settings...)
	}
}
