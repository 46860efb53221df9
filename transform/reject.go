package transform

import (
	"errors"
	"fmt"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

// Reasons for rejecting a row, reported in sink.Refusal.Reason. The values are stable.
const (
	// ReasonNullKey means that the key is NULL or not in the payload. The key is the aggregate id, or the event id
	// where that takes its place.
	ReasonNullKey = "null_key"

	ReasonNullPayload   = "null_payload"   // payload is NULL
	ReasonUnroutable    = "unroutable"     // a column of the topic template is NULL or empty
	ReasonAbsentValue   = "absent_value"   // a required column is missing from the log
	ReasonMissingColumn = "missing_column" // the table no longer matches the mapping
	ReasonShapeMismatch = "shape_mismatch" // the row and its table have different column counts
	ReasonBadTimestamp  = "bad_timestamp"  // the timestamp column is not a valid time
	ReasonBadPartition  = "bad_partition"  // the partition column is not a valid partition number
	ReasonBadHeaders    = "bad_headers"    // the headers column is neither a JSON object nor a list of keys and values
	ReasonBadValue      = "bad_value"      // a field cannot be decoded, or the format cannot represent a value
)

// maxShownID is the number of bytes of an event ID to include in an error.
const maxShownID = 64

// reject returns the error that rejects row, which wraps a *sink.Refusal. It includes the event ID if there is one.
// detail must never quote the payload.
func (p *plan) reject(row *source.Row, reason, detail string, fix fault.Advice) error {
	id := bytesOf(&row.Values[p.rowID])
	event := ""
	if id != nil {
		text := cmdline.EventID(id)
		event = fmt.Sprintf(", event %q", text[:min(len(text), maxShownID)])
	}
	return rejection(row, id, event, reason, detail, fix)
}

// rejection is like plan.reject but needs no plan. event is the phrase that names the event in the message, or "".
func rejection(row *source.Row, id []byte, event, reason, detail string, fix fault.Advice) error {
	return fmt.Errorf("route row: %w", &sink.Refusal{
		ID:     id,
		Reason: reason,
		Detail: fmt.Sprintf("table %s%s (row %d of transaction %s): %s", row.Table, event, row.Index, row.Tx.ID, detail),
		Advice: fix,
	})
}

func (p *plan) rejectAbsent(row *source.Row, column int) error {
	detail := fmt.Sprintf("column %q is missing from the log", p.columnName(column))
	fix := fault.Join(
		fault.Do("For later events, add the column to the publication, or set binlog_row_image=FULL. Generated columns may not be replicated."),
		fault.Do("That does not add it to this event. To publish this one, select another column with OUTBOXD_COLUMN_…."))
	return p.reject(row, ReasonAbsentValue, detail, fix)
}

// rejectNullKey rejects a row without a key. reason describes what was found, if the key is derived.
func (p *plan) rejectNullKey(row *source.Row, reason string) error {
	variable := p.variable("ON_NULL_KEY")
	fix := fault.Do("Set %s to null to publish such events without a key.", variable)
	if p.key != p.id {
		fix = fault.Do("Set %s to id to use the event id as the key, or to null to publish without a key.", variable)
	}
	fix = withHiddenUpdate(row, fix)

	derived := p.derivedAt(p.key)
	if derived == nil {
		return p.reject(row, ReasonNullKey, fmt.Sprintf("key column %q is NULL", p.columnName(p.key)), fix)
	}
	path := strings.TrimPrefix(p.columnName(p.key), derived.column+":") // payload:$.order_id becomes $.order_id
	detail := fmt.Sprintf("key %s of column %q is %s", path, p.columnName(p.storedColumn(p.key)), reason)
	return p.reject(row, ReasonNullKey, detail, fix)
}

// rejectField rejects a row whose derived column has no value. reason describes what was found.
func (p *plan) rejectField(row *source.Row, column int, reason string) error {
	return p.reject(row, ReasonBadValue, fmt.Sprintf("field %s is %s", p.columnName(column), reason),
		fault.Run("Correct the variable or preset that names this field. This command shows them:", "outboxd config"))
}

func (p *plan) rejectNullPayload(row *source.Row) error {
	detail := fmt.Sprintf("payload column %q is %s", p.columnName(p.payload), p.nullText(p.payload))
	fix := fault.Do("Set %s to true to publish a tombstone instead.", p.variable("TOMBSTONE_ON_EMPTY"))
	return p.reject(row, ReasonNullPayload, detail, withHiddenUpdate(row, fix))
}

// withHiddenUpdate puts a step before fix if the value that row lacks may have been set by an update that the log omits.
func withHiddenUpdate(row *source.Row, fix fault.Advice) fault.Advice {
	if !row.Table.InsertsOnly {
		return fix
	}
	return fault.Join(
		fault.Run("If the table has the value, the application has set it after the insert, and the publication must include updates. This command prints the steps, if they are safe for the table:", "outboxd check"),
		fix)
}

// nullText describes a column without a value.
func (p *plan) nullText(column int) string {
	if p.isMember(column) {
		return "missing or null"
	}
	return isSQLNull
}

func (p *plan) rejectUnroutable(row *source.Row, column int) error {
	found := "is empty"
	if row.Values[column].State == source.Null {
		found = "is " + p.nullText(column)
	}
	detail := fmt.Sprintf("column %q %s, but topic %s requires it", p.columnName(column), found, p.template)
	fix := fault.Do("Set %s to a template without that column.", p.variable("TOPIC"))
	return p.reject(row, ReasonUnroutable, detail, fix)
}

// quoteValue quotes up to limit characters of a value for an error. It withholds a JSON member, which may be part of
// a payload.
func (p *plan) quoteValue(row *source.Row, column, limit int) string {
	if p.readsMember(column) {
		return "a value"
	}
	return fmt.Sprintf("%.*q", limit, row.Values[column].Data)
}

func (p *plan) rejectTimestamp(row *source.Row) error {
	const maxShown = 40 // characters
	detail := fmt.Sprintf("timestamp column %q holds %s, which is not a valid time",
		p.columnName(p.timestamp), p.quoteValue(row, p.timestamp, maxShown))
	fix := fault.Do("Unset %s to use the commit time. Updating the row does not change the insert in the log.", p.variable("COLUMN_TIMESTAMP"))
	return p.reject(row, ReasonBadTimestamp, detail, fix)
}

// rejectValue rejects a value that the format selected by variable cannot represent.
func (p *plan) rejectValue(row *source.Row, column int, variable string) error {
	detail := fmt.Sprintf("column %q of type %s holds a value that Kafka Connect cannot represent",
		p.columnName(column), p.table.Columns[column].Type)
	fix := fault.Do("Set %s to another format.", p.variable(variable))
	return p.reject(row, ReasonBadValue, detail, fix)
}

// annotateRejection attaches the row's topic and key, as far as they can be determined, to a rejection. The caller
// needs them to hold back later events of the same aggregate.
func (r *Router) annotateRejection(row *source.Row, err error) {
	p := r.plan
	var rejected *sink.Refusal
	if !errors.As(err, &rejected) {
		return
	}

	msg := &sink.Message{ID: rejected.ID, Table: p.label}
	if topic, emptyColumn := r.topicOf(row); emptyColumn < 0 {
		msg.Topic, msg.TopicFix = topic, r.topicFix
	}
	key, byID := p.keyOf(row)
	msg.Key = key
	// msg has no value, so this encodes only the key.
	if err := r.encodeKeyAndValue(msg, &event{row: row, key: key, byID: byID}); err != nil {
		msg.Key = nil
	}
	rejected.Message = msg
}

// rejectUnmapped rejects a row of a table that has no plan, as after a migration has renamed the payload column. cause
// says why it has none.
//
// The rejection should still name the event's id, topic and key. The event may be parked, and the later events of its
// aggregate can wait behind it only if its topic and key are known. Without them, each rejected event would also count
// separately against the limit on parked entries. So rejectUnmapped makes a partial plan, for the identity alone.
func (r *Router) rejectUnmapped(row *source.Row, cause *fault.Error) error {
	p := r.rulesOf(row.Table).bindIdentity(row.Table)
	if p == nil || !p.fits(row) {
		return rejection(row, nil, "", ReasonMissingColumn, cause.Summary(), cause.Fix.Advice())
	}

	// derive and annotateRejection use the Router's current plan, so install the partial one. Clearing r.table keeps
	// the next row from reusing it.
	r.plan = p
	r.table = nil

	identified := p.withFallbacks(row)
	if len(p.derived) > 0 {
		identified, _ = r.derive(identified) // after an error, that value is NULL and the others are usable
	}
	err := p.reject(identified, ReasonMissingColumn, cause.Summary(), cause.Fix.Advice())
	r.annotateRejection(identified, err)
	return err
}

// bindIdentity returns a plan that has only the id, the topic and the key, or nil if the table lacks one of them.
// Like compile, it tries the conventional column names first, and then their camelCase and PascalCase forms.
func (r *rules) bindIdentity(table *source.Table) *plan {
	choice := r.cfg.Memory.choiceOf(table.String())
	for _, anyCase := range []bool{r.usesAnyCase(choice), anyCaseNames} {
		// The payload, the aggregate type and the event type are looked up only because the identity may be derived
		// from them. Their problems go to tolerated, which is never read.
		var errs, tolerated problems
		p := r.newPlan(table, choice, anyCase)
		p.payload = p.find(r.payloadRole(), &tolerated)
		p.id = p.find(r.idRole(), &errs)
		p.rowID = p.findRowID(&errs)
		if r.hasDefaultTopic() { // which would silently become the table's name
			p.aggregateType = p.findOptional(r.aggregateTypeRole(), &errs)
		} else {
			p.aggregateType = p.findOptional(r.aggregateTypeRole(), &tolerated)
		}
		p.eventType = p.findOptional(r.eventTypeRole(), &tolerated)
		if r.cfg.Columns.AggregateID != None {
			p.aggregateID = p.find(r.aggregateIDRole(), &errs)
		}
		if len(errs) > 0 {
			continue
		}

		p.bindKey(&errs)
		p.bindTopic(&errs)
		if len(errs) == 0 {
			p.collectUsedColumns()
			p.bindFallbacks()
			return p
		}
	}
	return nil
}
