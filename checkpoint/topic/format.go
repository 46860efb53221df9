package topic

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/checkpoint/internal/storeformat"
	"github.com/outboxd/outboxd/source"
)

const version = 1

// Record kinds, as stored. A record's key is NAME/KIND. A connector's name contains no slash, so connectors cannot
// share a key.
const (
	kindCheckpoint = "place"    // the checkpoint; it has no position while a first start is under way
	kindMarker     = "birth"    // the initialization marker: when the first checkpoint was saved
	kindFiller     = "filler"   // has no value; see producer.resolveInDoubt
	kindParked     = "parked"   // a parked entry; followed by a slash and the entry's ID
	kindLedger     = "ledger"   // a ledger that is too long for the checkpoint record
	kindPurged     = "purged"   // when rows were last purged
	kindAttached   = "attached" // see checkpoint.Notes.LoadAttachNote
	kindLosses     = "losses"   // see checkpoint.Notes.LoadLossNote
	kindWriter     = "writer"   // a claim; followed by the kind that it is for and a producer ID
)

func key(name, kind string) string { return name + "/" + kind }

// isCheckpointKey reports whether k is the key of some connector's record.
func isCheckpointKey(k string) bool {
	_, kind, _ := strings.Cut(k, "/")
	if family, _, hasID := strings.Cut(kind, "/"); hasID {
		return family == kindParked || family == kindWriter
	}
	return slices.Contains([]string{kindCheckpoint, kindMarker, kindFiller, kindLedger, kindPurged, kindAttached, kindLosses}, kind)
}

// recordValue is a record's value. It is JSON so that an operator can read it.
type recordValue struct {
	Version  int                  `json:"version"`
	Kind     string               `json:"kind"`
	Name     string               `json:"name"`
	Position string               `json:"position,omitempty"` // empty during a first start, and in a kindMarker
	SavedAt  string               `json:"saved_at"`           // RFC 3339, UTC
	Done     *storeformat.Done    `json:"done,omitempty"`
	Refused  *checkpoint.Refused  `json:"refused,omitempty"`
	Paused   *checkpoint.Paused   `json:"paused,omitempty"`
	Skipped  []checkpoint.Skipped `json:"skipped,omitempty"`
	Entries  int                  `json:"parked_entries,omitempty"` // in a checkpoint: the number of its parked records
	Parked   *checkpoint.Parked   `json:"parked,omitempty"`         // in a parked record
	Checksum string               `json:"checksum"`

	// Checksum does not cover these. A version that does not know them ignores them, and omits them when it saves.
	Ledger         string `json:"ledger,omitempty"`
	LedgerChecksum string `json:"ledger_checksum,omitempty"` // of Ledger, or else of the separate ledger record
	Tally          string `json:"tally,omitempty"`           // it has its own checksum
	Offsets        string `json:"offsets,omitempty"`         // and so have they
	Columns        string `json:"columns,omitempty"`         // and they

	SavedBy checkpoint.Instance `json:"saved_by,omitzero"`
}

// newRecordValue returns a value with the fields that every kind of record has.
func newRecordValue(kind, name string, savedAt time.Time) recordValue {
	return recordValue{Version: version, Kind: kind, Name: name, SavedAt: storeformat.Time(savedAt)}
}

// checksum returns the checksum of every field before Checksum, except Skipped.
func (v *recordValue) checksum(quote storeformat.Quoter) string {
	sum := storeformat.NewChecksum(v.Version, v.Kind, v.Name, v.Position, v.SavedAt)
	sum.AddOptional(quote, v.Done, v.Refused, v.Paused)
	if v.Entries > 0 {
		sum.AddParkedCount(v.Entries)
	}
	if v.Parked != nil {
		sum.AddParked(v.Parked)
	}
	return sum.String()
}

// Encode returns the checkpoint record for c, omitting its parked entries and a ledger that needs its own record.
// Name, position and ledger must be valid UTF-8.
func Encode(c checkpoint.Checkpoint) (recordKey, value []byte) {
	c.Parked = nil
	if separateLedger(&c) != "" {
		c.Ledger = ""
	}
	return encode(kindCheckpoint, c)
}

// encode returns a record of the given kind with the fields of c. The parked entries and a long ledger have their own
// records, so this one holds only the number of entries and the ledger's checksum.
func encode(kind string, c checkpoint.Checkpoint) (recordKey, value []byte) {
	return encodeWithCount(kind, c, len(c.Parked))
}

// encodeWithCount is encode with the given number of parked entries, regardless of c.Parked.
func encodeWithCount(kind string, c checkpoint.Checkpoint, entries int) (recordKey, value []byte) {
	v := newRecordValue(kind, c.Name, c.SavedAt)
	v.Position = string(c.Position)
	if c.Done != (checkpoint.Done{}) {
		v.Done = (*storeformat.Done)(&c.Done)
	}
	v.Refused = c.Refused
	v.Paused = c.Paused
	v.Entries = entries
	v.Skipped = c.Skipped
	v.Tally = c.Tally
	v.Offsets = c.Offsets
	v.Columns = c.Columns
	v.SavedBy = c.SavedBy()
	v.LedgerChecksum = checkpoint.LedgerChecksum(c.Ledger)
	if separateLedger(&c) == "" {
		v.Ledger = c.Ledger
	}
	return v.record()
}

// encodeLedger returns the separate record of the ledger of c.
func encodeLedger(c checkpoint.Checkpoint) (recordKey, value []byte) {
	v := newRecordValue(kindLedger, c.Name, c.SavedAt)
	v.Ledger = c.Ledger
	v.LedgerChecksum = checkpoint.LedgerChecksum(c.Ledger)
	return v.record()
}

// encodeParked returns the record of one parked entry of c.
func encodeParked(c checkpoint.Checkpoint, entry *checkpoint.Parked) (recordKey, value []byte) {
	v := newRecordValue(parkedKind(entry.ID), c.Name, c.SavedAt)
	v.Parked = entry
	return v.record()
}

func parkedKind(id string) string { return kindParked + "/" + id }

// record sets the checksum and returns the record's key and value.
func (v *recordValue) record() (recordKey, value []byte) {
	v.Checksum = v.checksum(strconv.Quote)
	value, _ = json.Marshal(v) // cannot fail for strings, numbers and times
	return []byte(key(v.Name, v.Kind)), value
}

// decode parses and verifies the value of a record of the given kind.
func decode(kind string, value []byte) (*recordValue, error) {
	var v recordValue
	if err := json.Unmarshal(value, &v); err != nil {
		return nil, fmt.Errorf("it is not a complete JSON object: %w", err)
	}
	if v.Version != version {
		return nil, fmt.Errorf("its version is %d, but this build supports only version %d", v.Version, version)
	}
	if !storeformat.Matches(v.Checksum, v.checksum) {
		return nil, checkpoint.ChecksumError(value, new(recordValue))
	}
	if v.Ledger != "" {
		if err := checkpoint.VerifyLedger(v.Ledger, v.LedgerChecksum); err != nil {
			return nil, err
		}
	}
	if v.Kind != kind {
		return nil, fmt.Errorf("it is a %s record, not a %s record", v.Kind, kind)
	}
	return &v, nil
}

// checkpoint is the inverse of encode. It lacks the parked entries and a long ledger, which are stored separately.
func (v *recordValue) checkpoint() (checkpoint.Checkpoint, error) {
	savedAt, err := time.Parse(time.RFC3339Nano, v.SavedAt)
	if err != nil {
		return checkpoint.Checkpoint{}, fmt.Errorf("its saved_at is not a valid time: %w", err)
	}
	c := checkpoint.Checkpoint{
		Name:     v.Name,
		Position: source.Position(v.Position),
		SavedAt:  savedAt,
		Refused:  v.Refused,
		Paused:   v.Paused,
		Skipped:  v.Skipped,
		Ledger:   v.Ledger,
		Tally:    v.Tally,
		Offsets:  v.Offsets,
		Columns:  v.Columns,
	}
	c.Sign(v.SavedBy)
	if v.Done != nil {
		c.Done = checkpoint.Done(*v.Done)
	}
	return c, nil
}

// record returns the result of encode as a Sarama record.
func record(kind string, c checkpoint.Checkpoint) *sarama.Record {
	k, v := encode(kind, c)
	return &sarama.Record{Key: k, Value: v}
}

// tombstone returns the record that deletes a key.
func tombstone(k string) *sarama.Record { return &sarama.Record{Key: []byte(k)} }
