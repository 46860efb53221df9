package ops

import (
	"context"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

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

// Verification says what to verify.
type Verification struct {
	Since, Until time.Time // of the rows; zero: no bound
	FromID, ToID string    // of the rows
	ID           string    // where a record's id is: header:NAME or json:$.path; "": where outboxd puts it
	Against      string    // prefix of the topics of another relay, which are compared with our own instead
	DeadLetter   string    // topic of parked events; "": none
	Dir          string    // for temporary files; "": the system's

	// Wait is how long the connector may take to deliver the listed rows; it always gets a few seconds.
	Wait time.Duration

	Example func(verify.Example) error
	// Progress is called now and then: what is being read, how much of how much; of=0: not known.
	Progress func(what string, done, of int64)
}

// Verify compares outbox rows, or with Against the topics of a relay, with what is in topics.
func Verify(ctx context.Context, c *config.Config, v Verification, log *zap.Logger) (verify.Report, error) {
	if c.Sink != "kafka" {
		return verify.Report{}, fault.Config(fault.CodeConfig, "Set OUTBOXD_SINK=kafka and OUTBOXD_KAFKA_BROKERS.", nil, "verify compares with topics of Kafka, and the sink is %s", c.Sink)
	}
	run := newVerifying(c, v, log)
	if v.Against != "" {
		return run.topics(ctx)
	}
	return run.table(ctx)
}

// form is what has to be known of a table's records to compare them with its rows.
type form struct {
	id    verify.ID // where they have the event's id
	place verify.ID // where they have its place in the log
	strip string    // member of the value that may hold the time of commit, which a table does not tell
	bad   error     // why no record has this form
}

func newForm(e config.Event, where string) *form {
	f := &form{strip: map[string]string{"envelope": "occurredAt", "cloudevents-json": "time"}[e.PayloadFormat], place: verify.Header("position")}
	for _, h := range e.Headers {
		if h.Name == "position" {
			f.place = verify.Header(h.Alias)
		}
	}
	if where == "" {
		if where, f.bad = idOf(e); f.bad != nil {
			return f
		}
	}
	if f.id, f.bad = verify.ParseID(where); f.bad != nil {
		f.bad = fault.Config(fault.CodeConfig, "Give it as header:NAME or json:$.path.", nil, "--id %s %v", where, f.bad)
	}
	return f
}

// idOf says where outboxd puts an event's id.
func idOf(e config.Event) (string, error) {
	for _, h := range e.Headers {
		if h.Name == "id" {
			return "header:" + h.Alias, nil
		}
	}
	switch {
	case len(e.Headers) == 0:
		return "header:id", nil
	case e.PayloadFormat == "cloudevents":
		return "header:ce_id", nil
	case e.PayloadFormat == "envelope" || e.PayloadFormat == "cloudevents-json":
		return "json:$.id", nil
	}
	return "", fault.Config(fault.CodeConfig, "Say where records have it: --id header:NAME or --id json:$.path.", nil, "OUTBOXD_HEADERS has no id, by which rows and records are told apart")
}

// verifying is one run of Verify.
type verifying struct {
	Verification
	cfg  *config.Config
	log  *zap.Logger
	conn kafkaconn.Config
	done int64

	oldest  time.Time          // timestamp of the records that the rows ask for
	forms   []*form            // the general one, and those of the tables in cfg.Aliased
	byTopic map[string][]*form // of what was listed for a topic
}

func newVerifying(c *config.Config, v Verification, log *zap.Logger) *verifying {
	run := &verifying{Verification: v, cfg: c, log: log, byTopic: map[string][]*form{}, conn: components.KafkaConn(c)}
	run.forms = []*form{newForm(c.Event, v.ID)}
	for _, a := range c.Aliased {
		run.forms = append(run.forms, newForm(a.Event, v.ID))
	}
	return run
}

func (v *verifying) progress(what string, of int64) {
	v.done++
	if v.Progress != nil && (v.done%1000 == 0 || v.done == of) {
		v.Progress(what, v.done, of)
	}
}

// table compares the outbox tables with the topics their rows go to.
func (v *verifying) table(ctx context.Context) (report verify.Report, err error) {
	cmp, err := verify.New(verify.Options{Dir: v.Dir, Example: v.Example, Whole: v.whole()})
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
		return report, fmt.Errorf("verify: the source %s can't list rows", v.cfg.Source.Scheme)
	}
	topics, err := v.rows(ctx, lister, cmp)
	if err != nil {
		return report, err
	}
	saved, progress := v.connectorProgress(ctx, db, lister) // before the topics' ends are asked for
	cmp.SetProgress(progress)
	for _, s := range saved.Skipped {
		ids := [][]byte{[]byte(s.ID)}
		if text, binary := strings.CutPrefix(s.ID, "0x"); binary { // or it is text that looks like it
			if id, err := hex.DecodeString(text); err == nil {
				ids = append(ids, spellings(id)...)
			}
		}
		for _, id := range ids {
			if err := cmp.Skipped(s.Topic, id); err != nil {
				return report, err
			}
		}
	}
	since := v.Since
	if !since.IsZero() {
		if !v.oldest.IsZero() && v.oldest.Before(since) { // a record's timestamp may be a column that tells another time than when the row was made
			since = v.oldest
		}
		since = since.Add(-time.Hour) // a clock may be behind another
	}
	if err := v.records(ctx, topics, since, cmp); err != nil {
		return report, err
	}
	if v.DeadLetter != "" {
		if err := v.parked(ctx, cmp); err != nil {
			return report, err
		}
	}
	return cmp.Judge()
}

func (v *verifying) whole() bool {
	return v.Since.IsZero() && v.Until.IsZero() && v.FromID == "" && v.ToID == ""
}

// rows adds what the tables ask for, and gives the topics.
func (v *verifying) rows(ctx context.Context, lister source.Lister, cmp *verify.Comparison) ([]string, error) {
	router, err := components.NewRouter(v.cfg)
	if err != nil {
		return nil, err
	}
	what := source.Listing{Since: v.Since, Until: v.Until, FromID: v.FromID, ToID: v.ToID,
		Columns: func(t *source.Table) (id, made string, err error) {
			m, err := router.Describe(t)
			return m.ID, m.Timestamp, err
		}}
	err = lister.List(ctx, what, func(listed []source.Listed) error {
		for i := range listed {
			if err := v.row(router, &listed[i], cmp); err != nil {
				return err
			}
			v.progress("rows", 0)
		}
		return nil
	})
	return slices.Sorted(maps.Keys(v.byTopic)), err
}

// formOf gives the form of a table's records.
func (v *verifying) formOf(t *source.Table) *form {
	for i, a := range v.cfg.Aliased {
		if a.Table.Name == t.Name && (a.Table.Schema == "" || a.Table.Schema == t.Schema) {
			return v.forms[1+i]
		}
	}
	return v.forms[0]
}

func (v *verifying) row(router *transform.Router, listed *source.Listed, cmp *verify.Comparison) error {
	made, err := router.Route([]source.Row{listed.Row}, nil)
	var refused *sink.Refusal
	if errors.As(err, &refused) {
		var id []byte
		if refused.Message != nil {
			id = refused.Message.ID
		}
		return cmp.Refused(listed.Table.String(), id, refused.Reason)
	}
	if err != nil {
		return err
	}
	m := &made[0]
	if !kafka.ValidTopicName(m.Topic) {
		return cmp.Refused(listed.Table.String(), m.ID, fmt.Sprintf("%s: %.300q", kafka.ReasonBadTopic, m.Topic))
	}
	f := v.formOf(listed.Table)
	if f.bad != nil {
		return f.bad
	}
	if !slices.Contains(v.byTopic[m.Topic], f) {
		v.byTopic[m.Topic] = append(v.byTopic[m.Topic], f)
	}
	stamp := m.Timestamp
	if !listed.Made.IsZero() && listed.Made.Before(stamp) { // the row was updated since
		stamp = listed.Made
	}
	if v.oldest.IsZero() || stamp.Before(v.oldest) {
		v.oldest = stamp
	}
	id := f.id.Of(headerOf(m), m.Value) // as the record spells it: a binary one may be base64 there
	if id == nil {                      // another relay has it in another place
		id = m.ID
	}
	e := verify.Event{Topic: m.Topic, ID: id, Key: m.Key, Value: verify.Without(m.Value, f.strip), Spread: spread(m),
		At: listed.Tx.CommitAt, Exact: listed.Exact, Stamp: stamp, Tx: listed.Tx.ID}
	return cmp.Expect(&e)
}

func headerOf(m *sink.Message) func(string) ([]byte, bool) {
	return func(name string) ([]byte, bool) {
		for _, h := range m.Headers {
			if h.Name == name {
				return h.Value, true
			}
		}
		return nil, false
	}
}

// spellings are how a record may have an event's id: a binary one is base64 in some formats.
func spellings(id []byte) [][]byte {
	return [][]byte{id, base64.StdEncoding.AppendEncode(nil, id)}
}

// spread is the number that decides about a message's partition.
func spread(m *sink.Message) int64 {
	switch {
	case m.Pinned:
		return int64(m.Partition)
	case m.Key == nil:
		return -1
	}
	return int64(kafka.Murmur2(m.Key) & 0x7fffffff)
}

// records adds what the topics hold.
func (v *verifying) records(ctx context.Context, topics []string, since time.Time, cmp *verify.Comparison) error {
	extents, missing, err := v.conn.Extents(ctx, topics, since)
	if err != nil {
		return err
	}
	reach := extentsOf(extents)
	v.addCleanup(ctx, reach)
	cmp.Extents(reach, missing)
	var of int64
	for _, e := range extents {
		of += e.Records()
	}
	v.done = 0
	return v.conn.Read(ctx, extents, func(r *kafkaconn.Record) error {
		v.progress("records", of)
		return cmp.Find(v.record(r))
	})
}

// addCleanup adds each topic's retention and cleanup policy, as far as its settings may be read.
func (v *verifying) addCleanup(ctx context.Context, extents []verify.Extent) {
	topics := map[string]kafka.Topic{}
	for i := range extents {
		e := &extents[i]
		t, known := topics[e.Topic]
		if !known {
			t, _ = kafka.Inspect(ctx, components.Kafka(v.cfg), e.Topic) // an error leaves the settings unknown
			topics[e.Topic] = t
		}
		if t.Retention > 0 && !t.Bounded {
			e.Kept = time.Now().Add(-t.Retention)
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
		out[i] = verify.Extent{Topic: e.Topic, Partition: e.Partition, Start: e.Start, End: e.Stable, Partial: e.Later(), Open: e.End > e.Stable}
		if e.Later() {
			out[i].Start = 0 // what is older than what was read is there
		}
	}
	return out
}

// record reads one in the first form in which it has an id: tables of several may share a topic.
func (v *verifying) record(r *kafkaconn.Record) *verify.Record {
	forms := v.byTopic[r.Topic]
	if forms == nil { // with Against no rows were listed
		forms = v.forms
	}
	out := &verify.Record{Topic: r.Topic, Partition: r.Partition, Offset: r.Offset, At: r.Timestamp, Key: r.Key, Value: r.Value}
	for _, f := range forms {
		if f.bad != nil {
			continue
		}
		if out.ID = f.id.Of(r.Header, r.Value); out.ID != nil {
			out.Value, out.Place = verify.Without(r.Value, f.strip), string(f.place.Of(r.Header, nil))
			break
		}
	}
	return out
}

// parked adds what is in the dead-letter topic. Its absence says that nothing is parked.
func (v *verifying) parked(ctx context.Context, cmp *verify.Comparison) error {
	extents, missing, err := v.conn.Extents(ctx, []string{v.DeadLetter}, time.Time{})
	if kafkaconn.Denied(err) { // it may as well not exist: a broker says so of both
		cmp.Unread(v.DeadLetter)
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
		for _, id := range spellings(id) {
			if err := cmp.Parked(string(topic), id); err != nil {
				return err
			}
		}
		return nil
	})
}

// topics compares each topic that another relay publishes under a prefix with the one without it.
func (v *verifying) topics(ctx context.Context) (report verify.Report, err error) {
	if !v.whole() {
		return report, fault.Config(fault.CodeConfig, "Leave them out with --against.", nil, "--since, --until, --from-id and --to-id bound rows, and --against compares topics")
	}
	if !slices.ContainsFunc(v.forms, func(f *form) bool { return f.bad == nil }) {
		return report, v.forms[0].bad
	}
	cmp, err := verify.New(verify.Options{Dir: v.Dir, Example: v.Example, Whole: true, Against: true})
	if err != nil {
		return report, err
	}
	defer cmp.Close()
	all, err := v.conn.Topics(ctx)
	if err != nil {
		return report, err
	}
	var ours, theirs []string
	for _, t := range all {
		if own, ok := strings.CutPrefix(t, v.Against); ok && own != "" && slices.Contains(all, own) {
			ours, theirs = append(ours, own), append(theirs, t)
		}
	}
	if len(ours) == 0 {
		return report, fault.Config(fault.CodeConfig, "Give what the names of the other relay's topics begin with, as in --against shadow. and allow this login to describe both.", nil,
			"no topic begins with %q and exists without it too", v.Against)
	}
	first, _, err := v.conn.Extents(ctx, ours, time.Time{})
	if err != nil {
		return report, err
	}
	v.done = 0
	err = v.conn.Read(ctx, first, func(r *kafkaconn.Record) error {
		v.progress("records of the one", 0)
		x := v.record(r)
		return cmp.Published(x)
	})
	if err != nil {
		return report, err
	}
	extents, missing, err := v.conn.Extents(ctx, theirs, time.Time{})
	if err != nil {
		return report, err
	}
	reach := extentsOf(extents)
	for i := range reach { // under the names of our own topics
		reach[i].Topic = strings.TrimPrefix(reach[i].Topic, v.Against)
	}
	cmp.Extents(reach, missing)
	v.done = 0
	err = v.conn.Read(ctx, extents, func(r *kafkaconn.Record) error {
		v.progress("records of the other", 0)
		x := v.record(r)
		x.Topic = strings.TrimPrefix(x.Topic, v.Against)
		return cmp.Find(x)
	})
	if err != nil {
		return report, err
	}
	return cmp.Judge()
}
