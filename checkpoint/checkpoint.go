// Package checkpoint is the contract for the stored place in the log.
package checkpoint

import (
	"bytes"
	"context"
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

// ErrNone is what Load returns when nothing was ever saved. No answer, a
// damaged record or somebody else's record is never ErrNone (I6).
var ErrNone = errors.New("no checkpoint was ever saved")

// ErrOpen is what Load returns while a transaction that may hold the checkpoint
// is open. Opening the sink of that transactional id ends it.
var ErrOpen = errors.New("a transaction that holds the checkpoint is open: it can be read when the transaction has ended")

// Checkpoint is everything a restart needs.
type Checkpoint struct {
	// Name of the connector it belongs to. A store refuses another one's with fault.CodeForeign.
	Name string
	// Position is zero while only the intent of a first start is saved (I6).
	Position source.Position
	// Done is what is delivered beyond Position: the first rows of the transaction
	// that comes next. At least once it is zero unless the stream stopped there.
	Done Done
	// Refused is the event the stream stopped at, in the transaction that comes
	// next, and what was decided about it; nil: none.
	Refused *Refused
	// Paused says that the connector stands still until somebody resumes it; nil: it doesn't.
	Paused *Paused
	// Parked is what waits in the dead-letter topic, by ID; behind each of them later
	// events wait too. Whoever loads it owns it, and nobody changes it after a save.
	Parked []Parked
	// Skipped are the last events that were left out by decision, oldest first, MostSkipped at
	// most. Nothing follows from them but that they can be told from lost ones.
	Skipped []Skipped
	// SavedAt tells two saves apart and is shown to the operator.
	SavedAt time.Time
}

// Done names the first rows of one transaction. ID is table and event id of the last
// of them: it proves, when they are skipped, that they are still the same.
type Done struct {
	Tx   string // source.Tx.ID
	Rows uint32
	ID   string
}

// Refused names an event that can't be published. Nothing behind it is sent
// before it is published, or skipped by decision.
type Refused struct {
	Tx     string `json:"tx"`  // source.Tx.ID
	Row    uint32 `json:"row"` // its ordinal in that transaction
	ID     string `json:"id"`  // event id
	Table  string `json:"table"`
	Reason string `json:"reason"` // of its sink.Refusal
	Skip   bool   `json:"skip,omitempty"`
	Why    string `json:"why,omitempty"` // the reason given for Skip
	// Behind is where to go on when it is left out, for what is no event that could be
	// tried: a source.SkippableError. Tx and Row are zero then.
	Behind source.Position `json:"behind,omitempty"`
}

// MaxSkipped bounds Checkpoint.Skipped.
const MaxSkipped = 100

// Skipped names an event that was left out, where it is known.
type Skipped struct {
	Topic  string    `json:"topic,omitempty"`
	ID     string    `json:"id"`
	Table  string    `json:"table"`
	Reason string    `json:"reason"` // of its sink.Refusal
	At     time.Time `json:"at"`
}

// Paused tells who had the connector stand still, and why.
type Paused struct {
	By  string    `json:"by"`
	Why string    `json:"why,omitempty"`
	At  time.Time `json:"at"`
}

// Parked is one entry of what waits in the dead-letter topic: an aggregate, a
// topic, or a single event that has no key to wait behind.
type Parked struct {
	ID     string    `json:"id"`              // see ParkedID
	Topic  string    `json:"topic,omitempty"` // where its events belong; empty: that is not known
	Key    []byte    `json:"key,omitzero"`    // of the aggregate, which may be empty; nil: a topic or a single event
	Whole  bool      `json:"whole,omitempty"` // the topic as a whole
	Event  string    `json:"event"`           // id of the event that began it
	Table  string    `json:"table"`
	Reason string    `json:"reason"`          // of that event's sink.Refusal …
	Detail string    `json:"detail"`          // … and what was found
	Early  bool      `json:"early,omitempty"` // while its topic may still come, under another OUTBOXD_ON_REJECT than dead-letter: that decides at last
	Since  time.Time `json:"since"`
	Events int       `json:"events"`         // that wait, at least: a crash may have written some twice
	Next   int64     `json:"next"`           // offset in the dead-letter topic before which none of them stands …
	Last   int64     `json:"last,omitempty"` // … and the one behind the last; 0: not known
}

// MaxParkedIDBytes bounds Parked.ID, in bytes: a store may keep an entry in one record, which has its key more than once.
const MaxParkedIDBytes = 64 << 10

// ParkedID is the ID of an entry, as people name it: TOPIC/KEY, TOPIC, or TOPIC#EVENTID.
// Keys that are no plain text are written in hexadecimal digits behind 0x, and what no topic's
// name may hold as %XX, so no two entries share one.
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

// textOrHex gives b as text when nobody can mistake it, else its digits.
func textOrHex(b []byte) string {
	text := string(b)
	odd := func(r rune) bool { return !unicode.IsPrint(r) }
	if !utf8.ValidString(text) || strings.HasPrefix(text, "0x") || strings.ContainsFunc(text, odd) {
		return fmt.Sprintf("0x%x", b)
	}
	return text
}

// Intent reports whether a first start was begun and not finished.
func (c Checkpoint) Intent() bool { return c.Position == "" }

// Equal reports whether both are the same save.
func (c Checkpoint) Equal(o Checkpoint) bool {
	return c.Name == o.Name && c.Position == o.Position && c.Done == o.Done && c.SavedAt.Equal(o.SavedAt)
}

// ChecksumError says why the checksum of data does not fit: it was altered, or a later version
// saved it with members that are not in known, a pointer to what data was decoded to.
func ChecksumError(data []byte, known any) error {
	d := json.NewDecoder(bytes.NewReader(data))
	d.DisallowUnknownFields()
	if err := d.Decode(known); err != nil {
		return fmt.Errorf("a later version saved it, or it was altered: %w", err)
	}
	return errors.New("its checksum does not fit its content")
}

// Store keeps one connector's checkpoint. Its methods are not called
// concurrently.
type Store interface {
	// Load returns ErrNone when nothing was ever saved, and a *fault.Error with
	// CodeCheckpointUnreadable or CodeForeign for what must not be used.
	Load(ctx context.Context) (Checkpoint, error)
	// Save is durable when it returns, and whole or not at all (I6).
	Save(ctx context.Context, c Checkpoint) error
	// Delete removes the checkpoint and everything kept beside it.
	Delete(ctx context.Context) error
	Close() error
}
