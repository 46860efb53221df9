package ops

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/internal/ledger"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/components"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/kafkaconn"
	"github.com/outboxd/outboxd/internal/verify"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/transform"
)

// VerifyOptions holds the options of Verify.
type VerifyOptions struct {
	Since, Until time.Time // limit the rows by time; zero means unbounded
	FromID, ToID string    // limit the rows by id
	ID           string    // location of a record's id: header:NAME or json:$.path; by default where outboxd puts it
	Against      string    // compare with another relay's topics, which have this prefix, instead of the tables
	DeadLetter   string    // dead-letter topic, if any
	Dir          string    // for temporary files; by default the system's

	// Wait is how long the connector may take to deliver the listed rows; it always gets a few seconds.
	Wait time.Duration

	Example func(verify.Finding) error
	// Progress is called periodically with what is being read and how much is done. total is 0 if unknown.
	Progress func(what string, done, total int64)
}

// Verify compares the connector's topics with the outbox rows or, if Against is set, with another relay's topics.
func Verify(ctx context.Context, c *config.Config, v VerifyOptions, log *zap.Logger) (verify.Report, error) {
	if c.Sink != "kafka" {
		return verify.Report{}, fault.Config(fault.CodeConfig, "Set OUTBOXD_SINK=kafka and OUTBOXD_KAFKA_BROKERS.", nil, "verify reads Kafka topics, but the sink is %s", c.Sink)
	}
	run, err := newVerifier(c, v, log)
	if err != nil {
		return verify.Report{}, err
	}
	if v.Against != "" {
		return run.compareTopics(ctx)
	}
	return run.compareTables(ctx)
}

// verifier is one run of Verify.
type verifier struct {
	VerifyOptions
	cfg  *config.Config
	log  *zap.Logger
	conn kafkaconn.Cluster
	done int64

	router    *transform.Router
	messages  []sink.Message // scratch space
	table     *source.Table  // of the previous row
	tableName string

	oldest  time.Time                  // oldest record timestamp among the listed rows
	formats []*recordFormat            // the default format, then one for each of cfg.TableOverrides
	byTopic map[string][]*recordFormat // formats of the rows listed for each topic
}

func newVerifier(c *config.Config, v VerifyOptions, log *zap.Logger) (_ *verifier, err error) {
	run := &verifier{VerifyOptions: v, cfg: c, log: log, byTopic: map[string][]*recordFormat{}, conn: components.KafkaConn(c)}
	run.formats = []*recordFormat{newRecordFormat(c.Event, v.ID)}
	for _, a := range c.TableOverrides {
		run.formats = append(run.formats, newRecordFormat(a.Event, v.ID))
	}
	run.router, err = components.NewRouter(c)
	return run, err
}

func (v *verifier) progress(what string, total int64) {
	v.done++
	if v.Progress != nil && (v.done%1000 == 0 || v.done == total) {
		v.Progress(what, v.done, total)
	}
}

// compareTables compares the outbox tables with the topics their rows go to.
func (v *verifier) compareTables(ctx context.Context) (report verify.Report, err error) {
	cmp, err := verify.New(verify.Options{Dir: v.Dir, OnFinding: v.Example, ReportExtra: v.unbounded(), Encode: v.encodeFunc(ctx)})
	if err != nil {
		return report, err
	}
	defer cmp.Close()
	db, err := components.NewSource(v.cfg, v.cfg.Source.Login, nil, v.log)
	if err != nil {
		return report, err
	}
	lister, ok := db.(source.Lister)
	if !ok {
		return report, fmt.Errorf("verify: source %s cannot list rows", v.cfg.Source.Scheme)
	}
	if err := v.addRows(ctx, lister, cmp); err != nil {
		return report, err
	}
	saved, progress := v.connectorProgress(ctx, db, lister) // must precede the query for the topics' end offsets
	cmp.SetProgress(progress)
	if exclusions, err := ledger.Parse(saved.Ledger); err == nil { // without it, the rows are reported as missing
		cmp.SetExcluded(func(o verify.Origin) bool {
			m := exclusions.Lookup(o.Table, o.ID, o.Created)
			return m.Accepted || m.Kind == ledger.Skipped && m.Listed
		})
	}
	for _, s := range saved.Skipped {
		ids := [][]byte{[]byte(s.ID)}
		if text, binary := strings.CutPrefix(s.ID, "0x"); binary { // it may also be text that looks like hexadecimal
			if id, err := hex.DecodeString(text); err == nil {
				ids = append(ids, id)
			}
		}
		for _, id := range ids {
			if err := cmp.AddSkipped(s.Topic, id); err != nil {
				return report, err
			}
		}
	}
	since := v.Since
	if !since.IsZero() {
		if !v.oldest.IsZero() && v.oldest.Before(since) { // a timestamp column can predate the row's creation
			since = v.oldest
		}
		since = since.Add(-time.Hour) // allow for clock skew
	}
	extents, missing, err := v.conn.Extents(ctx, v.topics(), since)
	if err != nil {
		return report, err
	}
	if err := v.addRecords(ctx, extents, missing, cmp); err != nil {
		return report, err
	}
	if v.DeadLetter != "" {
		if err := v.addParked(ctx, cmp); err != nil {
			return report, err
		}
	}
	return cmp.Compare()
}

func (v *verifier) unbounded() bool {
	return v.Since.IsZero() && v.Until.IsZero() && v.FromID == "" && v.ToID == ""
}

// addRows adds the records that the rows should have produced.
func (v *verifier) addRows(ctx context.Context, lister source.Lister, cmp *verify.Comparison) error {
	what := source.Listing{Since: v.Since, Until: v.Until, FromID: v.FromID, ToID: v.ToID, Columns: components.IDColumns(v.cfg)}
	return lister.List(ctx, what, func(listed []source.Listed) error {
		for i := range listed {
			if err := v.addRow(&listed[i], cmp); err != nil {
				return err
			}
			v.progress("rows", 0)
		}
		return nil
	})
}

func (v *verifier) addRow(listed *source.Listed, cmp *verify.Comparison) error {
	if !v.router.Selects(&listed.Row) {
		return nil
	}
	e, rejection, err := v.eventOf(listed)
	switch {
	case err != nil:
		return err
	case rejection != "":
		return cmp.AddRejected(e.Origin.Table, e.Origin.ID, rejection)
	}
	return cmp.AddEvent(&e)
}

// eventOf returns the event that a row should have produced. If the mapping rejects the row, it also returns the
// reason, and the event has only the parts that are known.
func (v *verifier) eventOf(listed *source.Listed) (e verify.Event, rejection string, err error) {
	v.messages, err = v.router.Route([]source.Row{listed.Row}, v.messages[:0])
	var m *sink.Message
	if refused, ok := errors.AsType[*sink.Refusal](err); ok {
		m, rejection = cmp.Or(refused.Message, &sink.Message{ID: refused.ID}), refused.Reason
	} else if err != nil {
		return e, "", err
	} else {
		m = &v.messages[0]
	}
	if listed.Table != v.table {
		v.table, v.tableName = listed.Table, listed.Table.String()
	}
	e = verify.Event{ID: m.ID, Key: m.Key, Value: []byte{}, PartitionHash: -1, At: listed.Tx.CommitAt, Exact: listed.Exact, Tx: listed.Tx.ID,
		Origin: verify.Origin{Table: v.tableName, ID: m.ID, Created: listed.Made, Rank: listed.Rank}}
	if !kafka.ValidTopicName(m.Topic) {
		return e, cmp.Or(rejection, fmt.Sprintf("%s: %.300q", kafka.ReasonBadTopic, m.Topic)), nil
	}
	f := v.formatOf(listed.Table)
	if f.err != nil {
		return e, "", f.err
	}
	if e.Topic = m.Topic; !slices.Contains(v.byTopic[m.Topic], f) {
		v.byTopic[m.Topic] = append(v.byTopic[m.Topic], f)
	}
	if rejection != "" {
		return e, rejection, nil
	}
	e.Value, e.PartitionHash, e.Timestamp = verify.RemoveMember(m.Value, f.timeField), partitionHash(m), m.Timestamp
	e.NeedsSchema = f.needsSchema && m.Value != nil
	if !listed.Made.IsZero() && listed.Made.Before(e.Timestamp) { // the row was updated since
		e.Timestamp = listed.Made
	}
	if v.oldest.IsZero() || e.Timestamp.Before(v.oldest) {
		v.oldest = e.Timestamp
	}
	if id := f.id.Extract(headerOf(m), m.Value); id != nil { // nil if --id names a location that only another relay uses
		e.ID = id // as encoded in the record, where a binary id may be base64
	}
	return e, "", nil
}

// topics returns the topics of the rows so far.
func (v *verifier) topics() []string { return slices.Sorted(maps.Keys(v.byTopic)) }

// partitionHash returns the number that selects a message's partition, or -1 if it has no key.
func partitionHash(m *sink.Message) int64 {
	switch {
	case m.Pinned:
		return int64(m.Partition)
	case m.Key == nil:
		return -1
	}
	return int64(kafka.Murmur2(m.Key) & 0x7fffffff)
}

// addRecords adds the records in the extents. missing lists the topics that do not exist.
func (v *verifier) addRecords(ctx context.Context, extents []kafkaconn.Extent, missing []string, cmp *verify.Comparison) error {
	ranges := extentsOf(extents)
	v.addCleanup(ctx, ranges)
	cmp.SetExtents(ranges, missing)
	var total int64
	for _, e := range extents {
		total += e.Records()
	}
	v.done = 0
	return v.conn.Read(ctx, extents, func(r *kafkaconn.Record) error {
		v.progress("records", total)
		return cmp.AddRecord(v.parseRecord(r))
	})
}

// addCleanup adds each topic's retention and cleanup policy, as far as its settings may be read.
func (v *verifier) addCleanup(ctx context.Context, extents []verify.Extent) {
	topics := map[string]kafka.Topic{}
	for i := range extents {
		e := &extents[i]
		t, known := topics[e.Topic]
		if !known {
			t, _ = kafka.Inspect(ctx, components.Kafka(v.cfg), e.Topic) // an error leaves the settings unknown
			topics[e.Topic] = t
		}
		if t.Retention > 0 && !t.Bounded {
			e.RetainedSince = time.Now().Add(-t.Retention)
		}
		switch {
		case t.Compacted:
			e.Cleanup = verify.Compacting
		case t.MaxBytes == 0:
			e.Cleanup = verify.CleanupUnknown
		}
	}
}

func extentsOf(extents []kafkaconn.Extent) []verify.Extent {
	out := make([]verify.Extent, len(extents))
	for i, e := range extents {
		out[i] = verify.Extent{Topic: e.Topic, Partition: e.Partition, Start: e.Start, End: e.Stable, Partial: e.SkipsOlder(), Open: e.End > e.Stable}
		if e.SkipsOlder() {
			out[i].Start = 0 // the older records exist; they were only not read
		}
	}
	return out
}

// addParked adds the events in the dead-letter topic. If that topic does not exist, nothing is parked.
func (v *verifier) addParked(ctx context.Context, cmp *verify.Comparison) error {
	extents, missing, err := v.conn.Extents(ctx, []string{v.DeadLetter}, time.Time{})
	if kafkaconn.Denied(err) { // without the ACL, the broker does not reveal whether it exists
		cmp.SetUnreadDeadLetters(v.DeadLetter)
		return nil
	}
	if err != nil || len(missing) > 0 {
		return err
	}
	return v.conn.Read(ctx, extents, func(r *kafkaconn.Record) error {
		id, _ := r.Header("outboxd-dl-id")
		topic, _ := r.Header("outboxd-dl-topic")
		if id == nil {
			return nil
		}
		return cmp.AddParked(string(topic), id)
	})
}
