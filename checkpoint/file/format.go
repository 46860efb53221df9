package file

import (
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/checkpoint/internal/storeformat"
	"github.com/outboxd/outboxd/source"
)

const version = 1

// content is the file format: a single JSON object, so that operators can read it. checkpoint.Checkpoint explains
// the fields.
type content struct {
	Version  int                  `json:"version"`
	Name     string               `json:"name"`
	Position string               `json:"position"` // empty: a first start is in progress
	SavedAt  string               `json:"saved_at"` // RFC 3339, UTC
	Done     *storeformat.Done    `json:"done,omitempty"`
	Refused  *checkpoint.Refused  `json:"refused,omitempty"`
	Paused   *checkpoint.Paused   `json:"paused,omitempty"`
	Skipped  []checkpoint.Skipped `json:"skipped,omitempty"`
	Parked   []checkpoint.Parked  `json:"parked,omitempty"`
	Checksum string               `json:"checksum"` // see sum

	// Checksum does not cover these, so a version of outboxd that does not know them can still load the file. It omits
	// them when it saves.
	Ledger         string `json:"ledger,omitempty"`
	LedgerChecksum string `json:"ledger_checksum,omitempty"`
	Tally          string `json:"tally,omitempty"`
	Offsets        string `json:"offsets,omitempty"`
	Columns        string `json:"columns,omitempty"`

	SavedBy checkpoint.Instance `json:"saved_by,omitzero"`
}

// sum returns the checksum of every field before Checksum, except Skipped.
func (c *content) sum(quote storeformat.Quoter) string {
	sum := storeformat.NewChecksum(c.Version, c.Name, c.Position, c.SavedAt)
	sum.AddOptional(quote, c.Done, c.Refused, c.Paused)
	if len(c.Parked) > 0 {
		sum.AddParked(c.Parked)
	}
	return sum.String()
}

// encode returns the contents of a checkpoint file.
func encode(c checkpoint.Checkpoint) ([]byte, error) {
	if !storeformat.IsValidUTF8(c) {
		return nil, errors.New("name, position and ledger must be valid UTF-8")
	}
	stored := content{
		Version:        version,
		Name:           c.Name,
		Position:       string(c.Position),
		SavedAt:        storeformat.Time(c.SavedAt),
		Refused:        c.Refused,
		Paused:         c.Paused,
		Skipped:        c.Skipped,
		Parked:         c.Parked,
		Ledger:         c.Ledger,
		LedgerChecksum: checkpoint.LedgerChecksum(c.Ledger),
		Tally:          c.Tally,
		Offsets:        c.Offsets,
		Columns:        c.Columns,
		SavedBy:        c.SavedBy(),
	}
	if c.Done != (checkpoint.Done{}) {
		stored.Done = (*storeformat.Done)(&c.Done)
	}
	stored.Checksum = stored.sum(strconv.Quote)

	data, err := json.Marshal(stored)
	if err != nil {
		return nil, err
	}
	return append(data, '\n'), nil
}

// decode parses and verifies the contents of a checkpoint file.
func decode(data []byte) (checkpoint.Checkpoint, error) {
	if len(data) == 0 {
		return checkpoint.Checkpoint{}, errors.New("it is empty")
	}
	var stored content
	if err := json.Unmarshal(data, &stored); err != nil {
		return checkpoint.Checkpoint{}, fmt.Errorf("it is not a valid JSON object: %w", err)
	}

	if stored.Version != version {
		return checkpoint.Checkpoint{}, fmt.Errorf("its version is %d, but this outboxd supports version %d", stored.Version, version)
	}
	if !storeformat.Matches(stored.Checksum, stored.sum) {
		return checkpoint.Checkpoint{}, checkpoint.ChecksumError(data, new(content))
	}
	if err := checkpoint.VerifyLedger(stored.Ledger, stored.LedgerChecksum); err != nil {
		return checkpoint.Checkpoint{}, err
	}
	savedAt, err := time.Parse(time.RFC3339Nano, stored.SavedAt)
	if err != nil {
		return checkpoint.Checkpoint{}, fmt.Errorf("its saved_at is invalid: %w", err)
	}

	c := checkpoint.Checkpoint{
		Name:     stored.Name,
		Position: source.Position(stored.Position),
		SavedAt:  savedAt,
		Refused:  stored.Refused,
		Paused:   stored.Paused,
		Parked:   stored.Parked,
		Skipped:  stored.Skipped,
		Ledger:   stored.Ledger,
		Tally:    stored.Tally,
		Offsets:  stored.Offsets,
		Columns:  stored.Columns,
	}
	c.Sign(stored.SavedBy)
	if stored.Done != nil {
		c.Done = checkpoint.Done(*stored.Done)
	}
	return c, nil
}
