// Package checkpoint is the contract for storing a connector's position in the log. Package checkpointtest has the
// tests that an implementation must pass.
//
// A store upholds the engine's invariant I6: saves are atomic, and an unusable checkpoint is an error. A first start
// saves its intent, a checkpoint without a position, before it asks the source for one.
//
// The package, like those below it, is exported only because of the module's layout, and may change in any release.
package checkpoint

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/outboxd/outboxd/source"
)

// Checkpoint is everything a restart needs.
type Checkpoint struct {
	// Name is the connector's name. A store rejects another connector's checkpoint with fault.CodeForeign.
	Name string
	// Position is zero if a first start has begun but has no position yet; see Intent.
	Position source.Position
	// Done identifies the rows that are already delivered of the next transaction, the first one after Position.
	// With at-least-once delivery, it is zero unless publishing stopped inside that transaction.
	Done Done
	// Refused is the rejected event in the next transaction at which publishing stopped, or nil.
	Refused *Refused
	// Paused is set from a pause command until the next resume command.
	Paused *Paused
	// Parked lists the entries whose events wait in the dead-letter topic, sorted by ID.
	// The caller of Load owns the slice; it must not be modified after Save.
	Parked []Parked
	// Skipped lists the last MaxSkipped events that were skipped deliberately, oldest first.
	// Its only use is to distinguish them from lost events.
	Skipped []Skipped
	// Ledger records every row that was passed without being published. A store treats it as opaque text. It is empty
	// in a checkpoint that was saved by a version without a ledger.
	Ledger string
	// Tally summarizes the rows before Position. A store treats it as opaque ASCII text, which has its own checksum. It
	// changes with every save, and is empty in a checkpoint that was saved by a version without a tally.
	Tally string
	// Offsets has the offsets at which Kafka has acknowledged the events, and the topics that have gone back behind them.
	// A store treats it as it does Tally.
	Offsets string
	// Columns has the columns that each table's events are made of. A store treats it as it does Tally.
	Columns string
	// SavedAt distinguishes two saves and is shown to the operator.
	SavedAt time.Time

	signature signature // see SavedBy
}

// Intent reports whether c records only the intent of a first start: the start began, but has no position yet.
func (c Checkpoint) Intent() bool { return c.Position == "" }

// Equal reports whether c and o are the same save.
func (c Checkpoint) Equal(o Checkpoint) bool {
	return c.Name == o.Name && c.Position == o.Position && c.Done == o.Done && c.SavedAt.Equal(o.SavedAt)
}

// Done identifies the first rows of a transaction. ID is the table and event id of the last of them; on resume it
// confirms that the rows being skipped are the same ones.
type Done struct {
	Tx   string // source.Tx.ID
	Rows uint32
	ID   string
}

// Refused identifies a rejected event. No later event is sent until this one is published or skipped.
type Refused struct {
	Tx     string `json:"tx"`  // source.Tx.ID
	Row    uint32 `json:"row"` // ordinal of the row in that transaction
	ID     string `json:"id"`  // event id
	Table  string `json:"table"`
	Reason string `json:"reason"` // sink.Refusal.Reason
	Skip   bool   `json:"skip,omitempty"`
	Why    string `json:"why,omitempty"` // the operator's reason for Skip
	// Behind is set instead of Tx and Row when publishing stopped at a database.SkippableError.
	// It is the position at which to continue if the operator skips it.
	Behind source.Position `json:"behind,omitempty"`
}

// ReasonReusedID is the Reason of a new event that has the id of a published one. Such an event cannot be skipped,
// because the next one would have a published id too.
const ReasonReusedID = "reused_id"

// HasReusedID reports whether publishing has stopped for that reason. r may be nil.
func (r *Refused) HasReusedID() bool { return r != nil && r.Reason == ReasonReusedID }

// MaxSkipped bounds Checkpoint.Skipped.
const MaxSkipped = 100

// Skipped identifies a skipped event, as far as it is known.
type Skipped struct {
	Topic  string    `json:"topic,omitempty"`
	ID     string    `json:"id"`
	Table  string    `json:"table"`
	Reason string    `json:"reason"` // sink.Refusal.Reason
	At     time.Time `json:"at"`
}

// Paused records who paused the connector and why.
type Paused struct {
	By  string    `json:"by"`
	Why string    `json:"why,omitempty"`
	At  time.Time `json:"at"`
}

// Parked describes a group of events that wait in the dead-letter topic: an aggregate, a whole topic, or a single
// event without a key. Later events of a parked aggregate or topic are parked too, which preserves their order.
type Parked struct {
	ID     string `json:"id"`              // see ParkedID
	Topic  string `json:"topic,omitempty"` // the events' destination, or an AnyTopicOf; empty if unknown
	Key    []byte `json:"key,omitzero"`    // the aggregate's key, possibly empty; nil for a topic or a single event
	Whole  bool   `json:"whole,omitempty"` // the whole topic is parked
	Event  string `json:"event"`           // id of the first rejected event
	Table  string `json:"table"`
	Reason string `json:"reason"` // that event's sink.Refusal.Reason
	Detail string `json:"detail"` // that event's sink.Refusal.Detail
	// Early means that the events were parked to wait for a missing topic, before their rejection was final.
	// If the topic is not created in time, OUTBOXD_ON_REJECT decides what becomes of them.
	Early  bool      `json:"early,omitempty"`
	Since  time.Time `json:"since"`
	Events int       `json:"events"`         // a lower bound, because a crash may have written some twice
	Next   int64     `json:"next"`           // dead-letter offset at or before the entry's first waiting event
	Last   int64     `json:"last,omitempty"` // dead-letter offset after its last event; 0 if unknown
}

// Equal reports whether all fields are equal. An empty Key differs from a nil one.
func (p Parked) Equal(o Parked) bool {
	sameOwner := p.ID == o.ID && p.Topic == o.Topic && p.Whole == o.Whole && bytes.Equal(p.Key, o.Key) && (p.Key == nil) == (o.Key == nil)
	sameCause := p.Event == o.Event && p.Table == o.Table && p.Reason == o.Reason && p.Detail == o.Detail && p.Early == o.Early
	sameEvents := p.Since.Equal(o.Since) && p.Events == o.Events && p.Next == o.Next && p.Last == o.Last
	return sameOwner && sameCause && sameEvents
}

// AnyTopicOf returns the Parked.Topic of an entry whose first event has an unusable topic name. The fix gives the
// aggregate another topic, so later events wait by their table and key. No topic has a colon in its name.
func AnyTopicOf(table string) string { return anyTopicPrefix + table }

const anyTopicPrefix = "table:"

// ByTable reports whether p.Topic is AnyTopicOf(p.Table).
func (p *Parked) ByTable() bool {
	table, ok := strings.CutPrefix(p.Topic, anyTopicPrefix)
	return ok && table == p.Table
}

// Blocks reports whether an event must wait behind those of p.
func (p *Parked) Blocks(table, topic string, key []byte) bool {
	hasKey := p.Key != nil && key != nil && bytes.Equal(p.Key, key)
	if p.ByTable() {
		return p.Table == table && hasKey
	}
	return p.Topic == topic && (p.Whole || hasKey)
}

// MaxParkedIDBytes bounds Parked.ID. A store may keep an entry in one record, which contains the key more than once.
const MaxParkedIDBytes = 64 << 10

// ParkedID returns the ID by which operators name an entry: TOPIC/KEY, TOPIC, or TOPIC#EVENTID. To keep IDs unique,
// a key that is not plain text is written in hexadecimal after 0x, and special characters in the topic as %XX.
//
// What counts as plain text depends on Go's Unicode tables, so a stored ID may differ from the result for its entry.
func ParkedID(topic string, key []byte, whole bool, event string) string {
	topic = url.PathEscape(topic)
	switch {
	case whole:
		return topic
	case key != nil:
		return topic + "/" + textOrHex(key)
	}
	return topic + "#" + event
}

// textOrHex returns b as text if that is unambiguous, and otherwise in hexadecimal.
func textOrHex(b []byte) string {
	text := string(b)
	unprintable := func(r rune) bool { return !unicode.IsPrint(r) }
	isPlainText := utf8.ValidString(text) && !strings.ContainsFunc(text, unprintable)
	if isPlainText && !strings.HasPrefix(text, "0x") {
		return text
	}
	return fmt.Sprintf("0x%x", b)
}

// ChecksumError explains a checksum mismatch in data: either it was altered, or a later release saved fields that this
// one does not know. known points to the value that data was decoded into.
func ChecksumError(data []byte, known any) error {
	d := json.NewDecoder(bytes.NewReader(data))
	d.DisallowUnknownFields()
	if err := d.Decode(known); err != nil {
		return fmt.Errorf("a later version saved it, or it was altered: %w", err)
	}
	return errors.New("its checksum does not fit its content")
}

// LedgerChecksum returns the checksum that a store keeps with a ledger, or "" for none. It is separate from the
// checksum of the other fields, which does not cover it.
func LedgerChecksum(ledger string) string {
	if ledger == "" {
		return ""
	}
	sum := sha256.Sum256([]byte(ledger))
	return "sha256:" + hex.EncodeToString(sum[:])
}

// VerifyLedger returns an error unless checksum is the LedgerChecksum of ledger.
func VerifyLedger(ledger, checksum string) error {
	if LedgerChecksum(ledger) != checksum {
		return errors.New("its ledger does not match the ledger's checksum")
	}
	return nil
}
