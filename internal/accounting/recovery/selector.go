package recovery

import (
	"cmp"
	"time"

	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/accounting/reusedids"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source/creation"
)

// Rules are the inputs of a Selector.
type Rules struct {
	Choices
	IsTenant func(table string) bool   // may be nil
	Clocks   map[string]creation.Clock // by table; needed only for Since
	Evidence evidence.RecoveryRules
	// OnRequest means that no part of the log is lost, so that --since and --all-missing are all that the recovery is for.
	OnRequest bool

	reusedFrom map[string]int64 // as reusedids.Rows.From

	// forgotten has the events in the dead-letter topic, if the checkpoint is gone. The Selector removes each one whose
	// row it sees, which leaves those that the recovery cannot publish.
	forgotten forgottenLetters
}

// Counts says what happens to the compared rows. Each is counted once.
type Counts struct {
	Delivered int64 `json:"delivered"` // in Kafka, or delivered according to the checkpoint
	FromTable int64 `json:"fromTable"` // to publish from the tables
	FromLog   int64 `json:"fromLog"`   // to publish from the log
	Parked    int64 `json:"parked"`
	Skipped   int64 `json:"skipped"`
	LeftOut   int64 `json:"leftOut"`   // at the first start, or by an earlier recovery
	Compacted int64 `json:"compacted"` // delivered, and since superseded in a compacted topic
	// These rows are not published because they precede Choices.Since. Only the MissingBeforeSince ones are known
	// never to have been published.
	TooOld             int64 `json:"beforeSince"`
	MissingBeforeSince int64 `json:"missingBeforeSince"`
	// Expired rows may have been delivered and then removed by Kafka. Unrecorded ones may have been left out on
	// purpose.
	Expired    int64 `json:"maybeExpired"`
	Unrecorded int64 `json:"maybeLeftOut"`

	// Oldest and Newest are the creation times of the rows to publish, as far as they are known.
	Oldest time.Time `json:"oldest,omitzero"`
	Newest time.Time `json:"newest,omitzero"`
}

// Doubtful returns the number of rows whose status is unknown, and about which --since has not decided.
func (c *Counts) Doubtful() int64 { return c.Expired + c.Unrecorded }

func (c *Counts) toPublish() int64 { return c.FromTable + c.FromLog }

// An outcome is what a recovery does with a row that has no record. Each has a field in Counts.
type outcome int

const (
	delivered outcome = iota
	compacted
	fromTable
	fromLog
	parked
	skipped
	leftOut
	tooOld
	missingBeforeSince
	maybeExpired
	maybeLeftOut
)

func (c *Counts) add(o outcome) {
	switch o {
	case delivered:
		c.Delivered++
	case compacted:
		c.Compacted++
	case fromTable:
		c.FromTable++
	case fromLog:
		c.FromLog++
	case parked:
		c.Parked++
	case skipped:
		c.Skipped++
	case leftOut:
		c.LeftOut++
	case tooOld:
		c.TooOld++
	case missingBeforeSince:
		c.MissingBeforeSince++
	case maybeExpired:
		c.Expired++
	case maybeLeftOut:
		c.Unrecorded++
	}
}

// Selector decides which of the rows without a record a recovery publishes. It implements compare.Selector. Package
// evidence gives each such row a status, and the operator's choices settle the doubtful cases.
//
// For example, with --since 04:00, these rows without a record get these outcomes:
//
//	status     created   outcome
//	pending    any time  fromLog             the log still has the row
//	missing    04:30     fromTable           it is published from the table
//	missing    03:00     missingBeforeSince  its event is lost, which the operator must accept
//	unknown    04:30     fromTable           it is published, although that may be a duplicate
//	unknown    03:00     tooOld              it is not published, and stays in doubt
//
// Without --since or --all-missing, every missing row is published, and the unknown ones are only counted.
type Selector struct {
	*evidence.Recovery
	rules Rules
	plan  *Plan
	ids   reusedids.Rows
	dueOf map[string]int64 // by table, the rows to publish

	Counts Counts
	// Ahead counts those of Counts.FromTable that are published ahead of the parked events. AheadTopics has
	// their topics.
	Ahead       int64
	AheadTopics map[string]bool
	// Repeats counts the rows to publish whose events were, or may have been, delivered before.
	Repeats int64
	// Assumed counts the rows that are delivered only if evidence.Assumption holds.
	Assumed int64
	// ReusedIDs are the rows to publish whose id is already on a different record in Kafka, and for which this
	// connector has, or may have, read another row with that id.
	ReusedIDs compare.Examples
	// WithSameIDRecord are the rows to publish whose id is already on a different record in Kafka, whoever wrote that
	// record.
	WithSameIDRecord compare.Examples
	// Earlier are the rows that Kafka lacks although the connector had read or passed them before this recovery.
	Earlier compare.Examples
	// Topics has those of the rows to publish.
	Topics map[string]bool
	// oldest has the one with the earliest creation time for each of their tables and topics.
	oldest map[tableTopic]oldRow
	// AcknowledgingTopics has those of them that have acknowledged such a row's event before.
	AcknowledgingTopics map[string]bool
	// BeforeTakeover counts the doubtful rows for which evidence.Recovery.PrecedesTakeover is true.
	BeforeTakeover int64
	// Earliest is the earliest creation time of any other row that is missing or doubtful, or the epoch if one has none.
	Earliest time.Time
}

// NewSelector returns a Selector for the audit's rows, which adds its decisions to plan.
func NewSelector(r Rules, audit *evidence.Audit, plan *Plan) *Selector {
	r.Evidence.PublishLeftOut = r.AllMissing
	return &Selector{
		Recovery: evidence.NewRecovery(audit, r.Evidence), rules: r, plan: plan, ids: reusedids.Rows{From: r.reusedFrom}, dueOf: map[string]int64{},
		Topics: map[string]bool{}, AheadTopics: map[string]bool{}, AcknowledgingTopics: map[string]bool{},
		oldest: map[tableTopic]oldRow{},
	}
}

// Delivered records that Kafka has a row's event, so that the plan omits the row.
func (s *Selector) Delivered(row evidence.Row) error {
	s.Counts.Delivered++
	s.rules.forgotten.noteRowFound(row.Table, row.ID)
	s.Found(row)
	if use, _, ok := s.IDUse(row); ok {
		s.ids.AddDelivered(row.Table, use)
	}
	return s.plan.Add(row.Table, row.ID, Omit)
}

// Preview implements compare.Selector.
func (s *Selector) Preview(row compare.Absence) compare.Prospect {
	found := s.Examine(row.Row, row.Record)
	switch o := s.choose(&row, found.Verdict); {
	case o == delivered, o == compacted:
		return compare.WasSent
	case o == parked:
		return compare.IsParked
	case s.WasAcknowledgedHere(row.Row, found):
		return compare.WasLost
	case o == fromTable, o == fromLog:
		return compare.IsDue
	}
	return compare.Unsent
}

// Absent decides about a row that Kafka lacks.
func (s *Selector) Absent(row compare.Absence) (compare.Choice, error) {
	s.rules.forgotten.noteRowFound(row.Table, row.ID)
	found := s.Examine(row.Row, row.Record)
	o := s.choose(&row, found.Verdict)
	due := o == fromTable || o == fromLog
	if isNew := s.noteUnsent(&row, found, due); isNew && !due { // the tally has taken it for the earlier row with its id
		o = fromTable
	}
	s.Counts.add(o)
	if o == maybeExpired && s.PrecedesTakeover(row.Row, found) {
		s.BeforeTakeover++
	} else {
		s.noteAbsent(&row, found.Verdict)
	}

	// Three consumers need the outcome, each in a type of its own. The defaults are for a row that stays as it is.
	fate := evidence.Unchanged // for the next checkpoint
	action := Omit             // for the plan
	choice := compare.Omit     // for the comparison's check of the order
	switch o {
	case fromTable:
		fate = evidence.Published
		action = FromTable
		choice = compare.Publish
		if row.GoesAhead {
			fate, action = evidence.PublishedAhead, Ahead
			s.Ahead++
			s.AheadTopics[row.Topic] = true
		}
		if !row.NotResent && (found.Reason == evidence.ReasonVanished || found.InGap()) {
			s.Earlier.Add(row.Topic, row.ID)
		}
	case fromLog:
		fate = evidence.Published
		action = FromLog
		choice = compare.Publish
	case missingBeforeSince:
		fate = evidence.ExcludedAsGap
		choice = compare.Doubtful
	case tooOld, maybeExpired, maybeLeftOut:
		fate = evidence.ExcludedAsUnverified
		choice = compare.Doubtful
	}
	if choice == compare.Publish {
		s.notePublished(&row, found)
	}
	s.Settle(row.Row, found, fate)
	return choice, s.plan.Add(row.Table, row.ID, action)
}

// choose applies the operator's choices to a row's status.
func (s *Selector) choose(row *compare.Absence, verdict evidence.Verdict) outcome {
	beforeSince := s.createdBeforeSince(row)
	requested := s.rules.requestsEarlierRows() && !beforeSince

	switch verdict.Status {
	case evidence.Delivered:
		// The flags fill a new topic. After a loss they are needed for the doubtful rows, so only --all-missing does, and
		// only if the topic is not in use yet. Rows that were given up need that flag too.
		fillsTopic := s.rules.OnRequest || (s.rules.AllMissing && s.ChangesSettings(row.Table))
		if verdict.Earlier && requested && fillsTopic && (!verdict.GivenUp || s.rules.AllMissing) {
			return fromTable
		}
		if row.Record == evidence.Superseded {
			return compacted
		}
		return delivered
	case evidence.Parked:
		return parked
	case evidence.Pending:
		return fromLog
	case evidence.Excluded:
		return s.chooseExcluded(verdict.Reason, requested)
	case evidence.Missing:
		return chooseMissing(verdict.Reason, beforeSince)
	}
	return chooseUnknown(verdict.Reason, requested, beforeSince)
}

// chooseExcluded returns the outcome for a row that an operator once decided not to publish. requested means that
// --since or --all-missing selects it.
func (s *Selector) chooseExcluded(reason evidence.Reason, requested bool) outcome {
	switch reason {
	case evidence.ReasonSkipped: // no flag overrides a skip
		return skipped
	case evidence.ReasonLeftOut: // at the table's start; only --all-missing overrides that
		if !s.rules.AllMissing {
			return leftOut
		}
		if requested {
			return fromTable
		}
		// --all-missing erases the checkpoint's note that the row was left out. With tooOld, the row is noted as
		// doubtful instead, so that it does not pass for delivered.
		return tooOld
	}
	// An earlier recovery has left the row out. Either flag overrides that.
	if requested {
		return fromTable
	}
	return leftOut
}

// chooseMissing returns the outcome for a row whose event is known to be missing from Kafka.
func chooseMissing(reason evidence.Reason, beforeSince bool) outcome {
	if !beforeSince {
		return fromTable
	}
	if reason == evidence.ReasonVanished { // it was published once, perhaps to another cluster
		return tooOld
	}
	return missingBeforeSince // the recovery will then proceed only with --accept-gap
}

// chooseUnknown returns the outcome for a row that may or may not have been delivered. requested means that --since or
// --all-missing selects it.
func chooseUnknown(reason evidence.Reason, requested, beforeSince bool) outcome {
	if requested {
		return fromTable
	}
	if beforeSince {
		return tooOld
	}
	// No flag decides, so the row is only counted, by the cause of the doubt.
	switch reason {
	case evidence.ReasonLeftOut, evidence.ReasonSkipped, evidence.ReasonParked:
		return maybeLeftOut
	}
	return maybeExpired
}

// createdBeforeSince reports whether a row certainly precedes Choices.Since.
func (s *Selector) createdBeforeSince(row *compare.Absence) bool {
	if !s.rules.omitsOlderRows() || row.Created.IsZero() {
		return false
	}
	return row.Created.Before(s.rules.Clocks[row.Table].Lower(s.rules.Since))
}

// noteAbsent updates Assumed and Earliest.
func (s *Selector) noteAbsent(row *compare.Absence, v evidence.Verdict) {
	if v.Assumed {
		s.Assumed++
	}
	if v.Status == evidence.Missing || v.Status == evidence.Unknown {
		at := cmp.Or(row.At, unixEpoch)
		if s.Earliest.IsZero() || at.Before(s.Earliest) {
			s.Earliest = at
		}
	}
}

// notePublished updates the topics, WithSameIDRecord, ReusedIDs and the period in Counts for a row that will be published.
func (s *Selector) notePublished(row *compare.Absence, found evidence.Finding) {
	s.Topics[row.Topic] = true
	s.dueOf[row.Table]++
	s.noteOldest(row)
	acknowledged := s.WasAcknowledgedHere(row.Row, found)
	if acknowledged {
		s.AcknowledgingTopics[row.Topic] = true
	}
	if acknowledged || found.Status == evidence.Delivered || found.Status == evidence.Unknown || found.Reason == evidence.ReasonVanished {
		s.Repeats++
	}
	if row.HasSameIDRecord && !s.isOtherTenants(row, found) {
		s.WithSameIDRecord.Add(row.Topic, row.ID)
	}
	if row.HasSameIDRecord && found.IDReused() {
		s.ReusedIDs.Add(row.Topic, row.ID)
	}

	if row.At.IsZero() {
		return
	}
	if s.Counts.Oldest.IsZero() || row.At.Before(s.Counts.Oldest) {
		s.Counts.Oldest = row.At
	}
	if row.At.After(s.Counts.Newest) {
		s.Counts.Newest = row.At
	}
}
