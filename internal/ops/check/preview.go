package check

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode/utf8"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/client/schemaregistry"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/source"
)

// maxPreviewBytes limits each value in a preview.
const maxPreviewBytes = 2000

// newestRows is the result of database.TableReader.NewestRows. Rows that come with an error are still usable.
type newestRows struct {
	rows []source.Row
	err  error
}

// A topicChecker checks the topic that a message would be sent to.
type topicChecker func(context.Context, *sink.Message) []preflight.Result

// previews describes the record that each table's newest row would become, including its value if showPayload is set.
func previews(ctx context.Context, p *wiring.Parts, newest newestRows, checkTopic topicChecker, showPayload bool) []preflight.Result {
	router, err := p.NewEncodingRouter(schemaregistry.Options{Log: zap.NewNop()})
	if err != nil {
		return nil // Run has already reported it
	}

	now := time.Now()
	var results []preflight.Result
	for _, row := range newest.rows {
		results = append(results, previewRow(ctx, p, router, row, now, checkTopic, showPayload)...)
	}
	switch {
	case newest.err != nil:
		oneLine := strings.Join(strings.Fields(newest.err.Error()), " ")
		results = append(results, preflight.OK(previewCheck,
			"not shown: cannot read the newest row (only previews and snapshots need to): "+oneLine))
	case len(newest.rows) == 0:
		results = append(results, preflight.OK(previewCheck, "not shown: the tables are empty"))
	}
	return results
}

// previewRow describes the record that a row would become if it were committed now, and checks its way to Kafka.
func previewRow(
	ctx context.Context,
	p *wiring.Parts,
	router routing.EncodingRouter,
	row source.Row,
	now time.Time,
	checkTopic topicChecker,
	showPayload bool,
) []preflight.Result {
	if !router.Selects(&row) {
		found := fmt.Sprintf("not shown: the newest row of %s does not match OUTBOXD_FILTER_REGEX", row.Table)
		return []preflight.Result{preflight.OK(previewCheck, found)}
	}
	m, err := router.Message(ctx, committedAt(row, now))
	if err != nil {
		return []preflight.Result{rejectedPreview(row.Table, forOneTenant(p.Config, row.Table, err))}
	}
	if refusal := delayRefusal(p.Config, row, now); refusal != nil {
		return []preflight.Result{rejectedPreview(row.Table, refusal)}
	}

	parts := recordParts(&m, now, showPayload)
	if schema := router.Schemas.Describe(m.Value); schema != "" {
		parts = append(parts, "the value is encoded with "+schema)
	}
	lead := fmt.Sprintf("the newest row of %s would be:", row.Table)
	results := []preflight.Result{{
		Status: preflight.StatusOK,
		ID:     previewCheck,
		Found:  lead + " " + strings.Join(parts, ", "),
		Lines:  append([]string{lead}, parts...),
	}}
	if m.Timestamp.After(now.Add(maxClockSkew)) {
		results = append(results, futureTimestamp(row.Table, m.Timestamp.Sub(now)))
	}

	if !p.PublishesToKafka() {
		return results
	}
	if refusal := kafka.Validate(p.SinkConfig(), &m); refusal != nil {
		return append(results, rejectedPreview(row.Table, refusal))
	}
	return append(results, checkTopic(ctx, &m)...)
}

// committedAt gives a row from a table a commit time, which is the default record timestamp. It copies the row's
// transaction, because concurrent checks share the rows.
func committedAt(row source.Row, at time.Time) source.Row {
	tx := *row.Tx
	tx.CommitAt = at
	row.Tx = &tx
	return row
}

// checkLargeObjects fails if a table's newest row refers to a large object, because the next ones will too. It warns if
// the row may do so.
func checkLargeObjects(ctx context.Context, p *wiring.Parts, newest []source.Row) (results []preflight.Result) {
	objects := p.FindLargeObjects(func(r preflight.Result) { results = append(results, r) })
	if err := objects.Resolve(ctx, newest); fault.Is(err, fault.CodeEventRefused) {
		results = append(results, preflight.Of(preflight.StatusFail, previewCheck, err))
	}
	return results // other checks report an unreachable database
}

// delayRefusal returns nil unless a row from a table is a delayed message that would stop publishing, or be skipped.
func delayRefusal(c *config.Config, row source.Row, now time.Time) *sink.Refusal {
	row = committedAt(row, now)
	refusal := routing.NewDelays(c).Refusal(&row, true)
	if refusal == nil || parking.Policy(c.OnReject) == parking.Park || refusal.Due.Sub(now) <= c.Kafka.RejectAfter {
		return nil
	}
	return refusal
}

// maxClockSkew is how far a timestamp may be ahead of this host's clock without a warning.
const maxClockSkew = 5 * time.Minute

func futureTimestamp(t *source.Table, ahead time.Duration) preflight.Result {
	return preflight.Warn(timestampCheck,
		fmt.Sprintf("the timestamp of the newest row of %s is %s in the future; by default Kafka 4 rejects records more than an hour ahead", t, ahead.Round(time.Minute)),
		fault.Do("Set OUTBOXD_COLUMN_TIMESTAMP_ZONE to the zone that the application writes, or unset OUTBOXD_COLUMN_TIMESTAMP to use the commit time."))
}

// forOneTenant returns the router's error with advice that does not break the other tenants.
func forOneTenant(c *config.Config, t *source.Table, err error) error {
	if refusal, ok := errors.AsType[*sink.Refusal](err); ok {
		fix := routing.TenantAdvice(c, t, refusal.FullAdvice())
		refusal.Fix, refusal.Advice = "", fix
	}
	return err
}

// rejectedPreview describes why a table's newest row cannot be published. That is usually only a warning: the row may
// be an exception, and may have been handled long ago. A problem with a schema is a failure, because it affects every
// row of its subject.
func rejectedPreview(t *source.Table, err error) preflight.Result {
	if refusal, ok := errors.AsType[*sink.Refusal](err); ok {
		status := preflight.StatusWarn
		if refusal.Reason == schemaregistry.ReasonBadSchema {
			status = preflight.StatusFail
		}
		found := fmt.Sprintf("the newest row of %s would be rejected: %s", t, refusal.Detail)
		return preflight.New(status, previewCheck, found, refusal.FullAdvice().Fix.Advice())
	}
	if fault.As(err) != nil {
		r := preflight.Of(preflight.StatusFail, previewCheck, err)
		r.Found = fmt.Sprintf("the newest row of %s would wait for its schema: %s", t, r.Found)
		return r
	}
	return preflight.Warn(previewCheck, fmt.Sprintf("the newest row of %s would be rejected: %v", t, err))
}

// recordParts describes each part of a record. It includes the value only if showPayload is set.
func recordParts(m *sink.Message, now time.Time, showPayload bool) []string {
	parts := []string{"topic " + m.Topic, "key " + previewValue(m.Key)}
	if m.Pinned {
		parts = append(parts, fmt.Sprintf("partition %d", m.Partition))
	}
	if len(m.Headers) > 0 {
		headers := []string{"headers"}
		for _, h := range m.Headers {
			headers = append(headers, h.Name+"="+previewValue(h.Value))
		}
		parts = append(parts, strings.Join(headers, " "))
	}
	if !m.Timestamp.Equal(now) { // it comes from a column
		parts = append(parts, "timestamp "+m.Timestamp.UTC().Format(time.RFC3339Nano))
	}
	switch {
	case m.Value == nil:
		parts = append(parts, "a tombstone")
	case showPayload:
		parts = append(parts, "value "+previewValue(m.Value))
	default:
		parts = append(parts, fmt.Sprintf("value of %d bytes", len(m.Value)))
	}
	return append(parts, fmt.Sprintf("%d bytes in total", m.Size()))
}

func previewValue(b []byte) string {
	switch {
	case b == nil:
		return "null"
	case len(b) > maxPreviewBytes:
		return previewValue(b[:maxPreviewBytes]) + fmt.Sprintf("… (%d bytes)", len(b))
	case utf8.Valid(b):
		return fmt.Sprintf("%q", b)
	}
	return fmt.Sprintf("0x%x", b)
}
