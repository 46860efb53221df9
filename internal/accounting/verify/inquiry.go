package verify

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"math/big"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// The most events that are answered for one by one.
const (
	maxAnswers = 10 // in a range of ids
	// MaxListed applies if Options.SelectsByValue. It bounds the memory, because a condition may select every row.
	MaxListed = 10_000
)

// An inquiry follows a few events through a comparison, to give an Answer for each. It changes nothing in the report.
// The methods that the listing calls do nothing if it is nil.
type inquiry struct {
	*verifier
	tables  []string
	rows    []askedRow
	awaited map[rowID][]int // the indexes of the rows that have no outcome yet
	limit   int
	tooMany bool
}

type rowID struct{ table, id string }

func newInquiry(v *verifier) *inquiry {
	q := &inquiry{verifier: v, awaited: map[rowID][]int{}, limit: maxAnswers}
	if v.SelectsByValue() {
		q.limit = MaxListed
	}
	return q
}

func (q *inquiry) isAboutOneID() bool { return q.FromID != "" && q.FromID == q.ToID }

// askedRow is a row that the operator has asked about.
type askedRow struct {
	table, topic string
	id, key      []byte
	created      time.Time // zero if unknown
	rejection    string
	ignored      bool             // the row filter says that it is no event
	outcome      *compare.Outcome // nil until the comparison has reached the row
}

func (q *inquiry) addTable(t *source.Table) {
	if q != nil {
		q.tables = append(q.tables, t.String())
	}
}

func (q *inquiry) addEvent(e *compare.Event) {
	if q != nil {
		q.add(askedRow{table: e.Origin.Table, topic: e.Topic, id: e.Origin.ID, key: e.Key, created: e.Origin.Created, rejection: e.Rejection})
	}
}

// addIgnored adds a row that is no event.
func (q *inquiry) addIgnored(row *database.Listed) {
	if q == nil || q.tooMany {
		return
	}
	name, _, _ := routing.IDColumns(q.cfg)(row.Table) // the listing has selected by that column
	if column := row.Table.Column(name); column >= 0 {
		q.add(askedRow{table: row.Table.String(), id: row.Values[column].Data, created: row.Made, ignored: true})
	}
}

func (q *inquiry) add(row askedRow) {
	switch {
	case q.isAboutOneID() && !spells(q.FromID, row.id):
		// MySQL compares a number with a text by converting the text, so it also lists the id 42a for 42.
	case len(q.rows) == q.limit:
		q.tooMany = true
	default:
		row.id, row.key = bytes.Clone(row.id), bytes.Clone(row.key)
		if !row.ignored {
			id := rowID{row.table, string(row.id)}
			q.awaited[id] = append(q.awaited[id], len(q.rows))
		}
		q.rows = append(q.rows, row)
	}
}

func (q *inquiry) addOutcome(o compare.Outcome) {
	id := rowID{o.Row.Table, string(o.Row.ID)}
	if awaited := q.awaited[id]; len(awaited) > 0 {
		q.rows[awaited[0]].outcome = &o
		q.awaited[id] = awaited[1:]
	}
}

// answers returns an Answer for each row, and then for each requested id that has no row. It returns none if there are
// too many rows.
func (q *inquiry) answers(ctx context.Context, proof *evidence.Proof, report compare.Report) (all []Answer) {
	if q.tooMany {
		return nil
	}
	slices.SortStableFunc(q.rows, func(a, b askedRow) int {
		if q.SelectsByValue() { // the ids may be UUIDs
			return cmp.Or(a.created.Compare(b.created), compareIDs(a.id, b.id))
		}
		return compareIDs(a.id, b.id)
	})
	state := connectorState{proof: proof, notRunning: report.NotRunning, openTransaction: len(report.OpenTransactions) > 0}
	for _, row := range q.rows {
		answer := state.answerFor(row)
		if q.isAboutOneID() && answer.ID != string(row.id) { // a binary id, which may have been typed as a UUID
			answer.ID = q.FromID
		}
		all = append(all, answer)
	}

	var unexplained []string
	for _, id := range q.idsWithoutRow() {
		known := q.answersFromCheckpoint(state, id)
		if len(known) == 0 {
			unexplained = append(unexplained, id)
		}
		all = append(all, known...)
	}
	all = append(all, q.answersFromKafka(ctx, unexplained)...)

	if len(q.tables) <= 1 {
		for i := range all {
			all[i].Table = ""
		}
	}
	return all
}

// idsWithoutRow returns the requested ids that no row has. Only one id or a short range of integers names its ids.
func (q *inquiry) idsWithoutRow() (ids []string) {
	if !q.Since.IsZero() || !q.Until.IsZero() || q.SelectsByValue() { // the row may exist outside the selection
		return nil
	}
	from, fromErr := strconv.ParseInt(q.FromID, 10, 64)
	to, toErr := strconv.ParseInt(q.ToID, 10, 64)
	switch {
	case q.FromID == q.ToID:
		ids = []string{q.FromID}
	case fromErr == nil && toErr == nil && from < to && uint64(to-from) < maxAnswers:
		for i := range to - from + 1 {
			ids = append(ids, strconv.FormatInt(from+i, 10))
		}
	}
	return slices.DeleteFunc(ids, func(id string) bool {
		return slices.ContainsFunc(q.rows, func(row askedRow) bool { return spells(id, row.id) })
	})
}

// answersFromCheckpoint finds an event that is pending, parked or skipped, and whose row has been deleted.
func (q *inquiry) answersFromCheckpoint(state connectorState, typed string) (all []Answer) {
	for _, table := range q.tables {
		for _, id := range storedForms(typed) {
			if verdict := state.proof.VerdictForID(table, id); verdict.Status != evidence.Unknown {
				answer := state.answerFor(askedRow{table: table, id: id, outcome: &compare.Outcome{Finding: compare.Finding{Verdict: verdict, Partition: -1}}})
				answer.ID = typed
				all = append(all, answer)
				break
			}
		}
	}
	return all
}

// answersFromKafka looks for the records of ids that have no row. The comparison has not read them, because only a row
// says which topic its event went to. A failure of this search is a part of the answer, and does not fail the command.
func (q *inquiry) answersFromKafka(ctx context.Context, ids []string) (all []Answer) {
	if len(ids) == 0 {
		return nil
	}
	records, whyNotSearched := q.findRecords(ctx, ids)
	for _, id := range ids {
		all = append(all, answerWithoutRow(id, records[id], whyNotSearched))
	}
	return all
}

// findRecords returns the first record with each of the ids in every topic that the connector can write.
func (q *inquiry) findRecords(ctx context.Context, ids []string) (found map[string][]compare.Location, whyNotSearched string) {
	resources := routing.EventResources(q.cfg)
	switch {
	case slices.Contains(resources, kafkaconn.AnyTopic):
		return nil, "its event could be in any topic"
	case slices.ContainsFunc(routing.EventSettings(q.cfg), mayHaveSeparateRowID):
		return nil, "a record does not have its row's id"
	case q.CheckIDLocation() != nil:
		return nil, "the records have no id"
	}
	topics, err := q.Kafka.Topics(ctx)
	if err != nil {
		return nil, err.Error()
	}
	topics = slices.DeleteFunc(topics, func(topic string) bool {
		isEventTopic := slices.ContainsFunc(resources, func(resource string) bool { return kafkaconn.Covers(resource, topic) })
		return !isEventTopic || topic == q.deadLetters.topic || q.cfg.IsStateTopic(topic)
	})
	extents, _, err := q.Kafka.Extents(ctx, topics, time.Time{})
	if err != nil {
		return nil, err.Error()
	}

	wanted := map[string]string{} // the typed ids, by each form that a record may have
	for _, id := range ids {
		for _, form := range storedForms(id) {
			wanted[string(form)] = id
		}
		if raw, isBinary := cmdline.BinaryID(id); isBinary {
			wanted[base64.StdEncoding.EncodeToString(raw)] = id
		}
	}
	found = map[string][]compare.Location{}
	err = q.Kafka.ReadRetained(ctx, extents, func(r *kafkaconn.Record) error {
		q.CountProgress("records of all event topics", collect.UnknownTotal)
		id, ok := wanted[string(q.ParseRecord(r).ID)]
		if ok && !slices.ContainsFunc(found[id], func(l compare.Location) bool { return l.Topic == r.Topic }) {
			found[id] = append(found[id], compare.Location{Topic: r.Topic, Partition: r.Partition, Offset: r.Offset})
		}
		return nil
	}, func(kafkaconn.Extent) {})
	if err != nil {
		return found, err.Error()
	}
	return found, ""
}

// mayHaveSeparateRowID reports whether the row id, by which the operator asks, may differ from the id in a record. It
// does if it is configured, or if the event id is more than a column, which may hold a binary UUID.
func mayHaveSeparateRowID(e config.Event) bool {
	return e.Columns.RowID != "" || !plainColumn.MatchString(e.Columns.ID)
}

var plainColumn = regexp.MustCompile(`^\w*(\|uuid)?$`)

// storedForms returns the bytes that a column may hold for a typed id.
func storedForms(typed string) [][]byte {
	forms := [][]byte{[]byte(typed)}
	if raw, isBinary := cmdline.BinaryID(typed); isBinary {
		forms = append(forms, []byte(strings.ToLower(typed)), raw)
	}
	return forms
}

var uuidPunctuation = strings.NewReplacer("-", "", "{", "", "}", "")

// spells reports whether a typed id is one of the ways to write the id of a row that the database has selected for it.
func spells(typed string, id []byte) bool {
	if a, ok := new(big.Int).SetString(typed, 10); ok {
		if b, ok := new(big.Int).SetString(string(id), 10); ok {
			return a.Cmp(b) == 0
		}
	}
	plain := func(s string) string { return uuidPunctuation.Replace(strings.TrimSpace(s)) }
	return cmdline.SameEvent(typed, string(id)) || strings.EqualFold(plain(typed), plain(string(id)))
}

// compareIDs orders natural numbers by their value, and other ids of one length by their bytes.
func compareIDs(a, b []byte) int { return cmp.Or(cmp.Compare(len(a), len(b)), bytes.Compare(a, b)) }
