package check

import (
	"errors"
	"slices"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/wiring/carryover"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

// The ids of the checks whose results decide something.
const (
	pgReachableCheck     = "pg.reachable"
	pgFirstStartCheck    = "pg.first_start"
	inheritanceCheck     = "pg.inheritance"
	publicationCheck     = "pg.publication"
	updatesCheck         = "pg.updates"
	slotCheck            = "pg.slot"
	standbyNamesCheck    = "pg.synchronous_standbys"
	mysqlReachableCheck  = "mysql.reachable"
	mysqlFirstStartCheck = "mysql.first_start"
	mysqlTablesCheck     = "mysql.tables"
	timestampCheck       = "record.timestamp"
	mappingCheck         = "table.mapping"
	checkpointCheck      = "checkpoint.place"
	brokersCheck         = "kafka.reachable"
	transactionalIDCheck = "kafka.transactional_id"
	idempotentWriteCheck = "kafka.acl.idempotent_write"
	checkpointTopicCheck = "kafka.checkpoint_topic"
	checkpointACLCheck   = "kafka.acl.checkpoint"
	deadLetterTopicCheck = "kafka.dead_letter_topic"
	deadLetterACLCheck   = "kafka.acl.dead_letter"
	writeCheck           = "kafka.acl.write"
	topicCheck           = "kafka.topic"
	retentionCheck       = "kafka.retention"
	registryCheck        = "registry.reachable"
	previewCheck         = "record.preview"
)

// A dependency says that some results of a check mean nothing while another check has found a problem. They would
// repeat that problem, or contradict it.
type dependency struct {
	on   string    // the id of the other check
	when condition // its problem
	omit condition // the results that are then left out
}

// dependencies has what each check depends on, by its id. A failure gives way only to another failure, and never in a
// circle, so the exit code does not depend on this table.
var dependencies = map[string][]dependency{
	transactionalIDCheck: {needsBrokers},
	checkpointTopicCheck: {needsBrokers},
	deadLetterTopicCheck: {needsBrokers},
	deadLetterACLCheck:   {needsBrokers},
	checkpointACLCheck: {
		needsBrokers,
		{on: checkpointTopicCheck, when: failed, omit: couldNotConnect},                  // with another sink, nothing else tests the brokers
		{on: checkpointTopicCheck, when: hasFault(fault.CodeGrantMissing), omit: failed}, // its fix has all of the topic's ACLs
	},
	checkpointCheck: {
		{on: brokersCheck, when: failed, omit: couldNotReadKafka},
		{on: checkpointACLCheck, when: failed, omit: lacksACL},
		{on: inheritanceCheck, when: failed, omit: hasRowsInChildren},
		{on: slotCheck, when: hasFault(fault.CodePositionLost), omit: passed}, // the position was then not tested
	},
	// Postgres checks these two without the checkpoint, so it takes a lost slot for one that has yet to be created.
	slotCheck: {needsPosition, needsSlotToResume},
	publicationCheck: {
		needsPosition, needsSlotToResume,
		{on: checkpointCheck, when: hasFault(fault.CodePublicationLost), omit: failed},
		{on: checkpointCheck, when: hasOtherSettings, omit: hasFault(fault.CodePublicationLost)}, // a mistyped name
	},
	updatesCheck: {{on: publicationCheck, when: failed, omit: warned}}, // the fix for a hidden update has the same steps
	previewCheck: {{on: registryCheck, when: failed, omit: hasFault(fault.CodeSchemaUnavailable)}},
}

var (
	needsBrokers      = dependency{on: brokersCheck, when: failed, omit: couldNotConnect}
	needsSlotToResume = dependency{on: pgFirstStartCheck, when: hasFault(fault.CodePositionLost), omit: passed}
	needsPosition     = dependency{
		on: checkpointCheck,
		when: hasFault(fault.CodePositionLost, fault.CodePublicationLost, fault.CodeForeign, fault.CodeDiverged,
			fault.CodeUnfinished, fault.CodeNameTaken, fault.CodeStartChoice),
		omit: passed,
	}
)

// explains reports whether the report has a problem in a check on which r depends.
func (all report) explains(r preflight.Result) bool {
	return slices.ContainsFunc(dependencies[r.ID], func(d dependency) bool {
		isCause := func(other preflight.Result) bool { return d.when(other) && (failed(other) || !failed(r)) }
		return d.omit(r) && all.has(d.on, isCause)
	})
}

// A condition selects results.
type condition func(preflight.Result) bool

func passed(r preflight.Result) bool { return r.Status == preflight.StatusOK }

func warned(r preflight.Result) bool { return r.Status == preflight.StatusWarn }

func failed(r preflight.Result) bool { return r.Status == preflight.StatusFail }

// hasFault selects the results that were made from a fault with one of the codes.
func hasFault(codes ...string) condition {
	return func(r preflight.Result) bool {
		f := fault.As(r.Err)
		return f != nil && slices.Contains(codes, f.Code)
	}
}

// couldNotConnect selects the errors that a connection to Kafka can end with: no response, or a fault of the TLS or
// SASL settings.
func couldNotConnect(r preflight.Result) bool {
	if f := fault.As(r.Err); f != nil {
		return f.Code == fault.CodeAccessDenied || f.Code == fault.CodeConfig
	}
	return r.Err != nil
}

// couldNotReadKafka is couldNotConnect for the check of the checkpoint, whose errors can also be the database's. Even
// with a checkpoint file, a first start looks for an earlier checkpoint in Kafka.
func couldNotReadKafka(r preflight.Result) bool {
	return errors.Is(r.Err, carryover.ErrTopicsUnknown) || errors.As(r.Err, new(*kafkaconn.AdvertisedError))
}

// hasLostPosition selects the failure of a connector that has run before, and cannot continue.
func hasLostPosition(r preflight.Result) bool {
	return failed(r) && fault.As(r.Err) != nil && fault.ExitCode(r.Err) == fault.ExitPosition
}

func hasRowsInChildren(r preflight.Result) bool { return errors.Is(r.Err, errRowsInChildren) }

func lacksACL(r preflight.Result) bool { return kafkaconn.Denied(r.Err) }

// hasOtherSettings selects the failure of a checkpoint that was saved with other settings.
func hasOtherSettings(r preflight.Result) bool {
	return fault.Is(r.Err, fault.CodeConfig) && !couldNotReadKafka(r)
}
