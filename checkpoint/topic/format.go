package topic

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/source"
)

const version = 1

// The kinds of records a connector has. The key is the name, a slash and the
// kind: a name holds no slash, so no two connectors share one.
const (
	place  = "place"  // the checkpoint, or the intent of a first start
	birth  = "birth"  // when the first of them was saved
	filler = "filler" // holds nothing, see producer.settle
	parked = "parked" // an entry of what is parked; a slash and its ID follow
)

func key(name, kind string) string { return name + "/" + kind }

// isCheckpointKey reports whether k is the key of some connector's record.
func isCheckpointKey(k string) bool {
	_, kind, _ := strings.Cut(k, "/")
	return kind == place || kind == birth || kind == filler || strings.HasPrefix(kind, parkedKind(""))
}

// content is a record's value: one JSON object, so that an operator can read it.
type content struct {
	Version  int                  `json:"version"`
	Kind     string               `json:"kind"`
	Name     string               `json:"name"`
	Position string               `json:"position,omitempty"` // empty: an intent, or a birth
	SavedAt  string               `json:"saved_at"`           // RFC 3339, UTC
	Done     *done                `json:"done,omitempty"`
	Refused  *checkpoint.Refused  `json:"refused,omitempty"`
	Paused   *checkpoint.Paused   `json:"paused,omitempty"`
	Skipped  []checkpoint.Skipped `json:"skipped,omitempty"`
	Entries  int                  `json:"parked_entries,omitempty"` // of a place: how many parked records belong to it
	Parked   *checkpoint.Parked   `json:"parked,omitempty"`         // of a parked record
	Checksum string               `json:"checksum"`                 // over all the others
}

// done is a checkpoint.Done.
type done struct {
	Tx   string `json:"tx"`
	Rows uint32 `json:"rows"`
	ID   string `json:"id"`
}

// sum covers the fields as they stand in the record, each led by its length,
// so that no two contents share one.
func (c *content) sum() string {
	h := sha256.New()
	fmt.Fprintf(h, "%d", c.Version)
	for _, field := range []string{c.Kind, c.Name, c.Position, c.SavedAt} {
		fmt.Fprintf(h, "\n%d:%s", len(field), field)
	}
	if d := c.Done; d != nil {
		fmt.Fprintf(h, "\n%d:%s\n%d\n%d:%s", len(d.Tx), d.Tx, d.Rows, len(d.ID), d.ID)
	}
	if r := c.Refused; r != nil {
		fmt.Fprintf(h, "\n%q", []string{r.Tx, strconv.Itoa(int(r.Row)), r.ID, r.Table, r.Reason, strconv.FormatBool(r.Skip), r.Why})
		if r.Behind != "" {
			fmt.Fprintf(h, "\n%d:%s", len(r.Behind), r.Behind)
		}
	}
	if p := c.Paused; p != nil {
		fmt.Fprintf(h, "\n%q", []string{"paused", p.By, p.Why, p.At.UTC().Format(time.RFC3339Nano)})
	}
	if c.Entries > 0 {
		fmt.Fprintf(h, "\n%d parked", c.Entries)
	}
	if c.Parked != nil {
		entry, _ := json.Marshal(c.Parked) // strings, numbers and a time: it can't fail
		fmt.Fprintf(h, "\n%d:%s", len(entry), entry)
	}
	return "sha256:" + hex.EncodeToString(h.Sum(nil))
}

// Encode gives the record that stands for c in the topic, without what is parked.
// Name and position must be valid UTF-8.
func Encode(c checkpoint.Checkpoint) (recordKey, value []byte) {
	c.Parked = nil
	return encode(place, c)
}

func encode(kind string, c checkpoint.Checkpoint) (recordKey, value []byte) {
	v := content{
		Version: version, Kind: kind, Name: c.Name, Position: string(c.Position),
		SavedAt: c.SavedAt.UTC().Format(time.RFC3339Nano),
	}
	if c.Done != (checkpoint.Done{}) {
		v.Done = (*done)(&c.Done)
	}
	v.Refused, v.Paused, v.Entries, v.Skipped = c.Refused, c.Paused, len(c.Parked), c.Skipped
	return v.record()
}

// encodeParked gives the record of one parked entry, saved with c.
func encodeParked(c checkpoint.Checkpoint, entry *checkpoint.Parked) (recordKey, value []byte) {
	v := content{Version: version, Kind: parkedKind(entry.ID), Name: c.Name, SavedAt: c.SavedAt.UTC().Format(time.RFC3339Nano), Parked: entry}
	return v.record()
}

func parkedKind(id string) string { return parked + "/" + id }

func (c *content) record() (recordKey, value []byte) {
	c.Checksum = c.sum()
	value, _ = json.Marshal(c) // strings, numbers and times: it can't fail
	return []byte(key(c.Name, c.Kind)), value
}

// decode gives what was saved as a record of that kind, or why value is none.
func decode(kind string, value []byte) (*content, error) {
	var v content
	if err := json.Unmarshal(value, &v); err != nil {
		return nil, fmt.Errorf("it is no whole JSON object: %w", err)
	}
	if v.Version != version {
		return nil, fmt.Errorf("its version is %d, this program knows %d", v.Version, version)
	}
	if v.Checksum != v.sum() {
		return nil, checkpoint.ChecksumError(value, new(content))
	}
	if v.Kind != kind {
		return nil, fmt.Errorf("it is a %s record, not a %s record", v.Kind, kind)
	}
	return &v, nil
}

// checkpoint gives what a place or a birth holds, but for what is parked.
func (c *content) checkpoint() (checkpoint.Checkpoint, error) {
	at, err := time.Parse(time.RFC3339Nano, c.SavedAt)
	if err != nil {
		return checkpoint.Checkpoint{}, fmt.Errorf("its saved_at is no time: %w", err)
	}
	p := checkpoint.Checkpoint{Name: c.Name, Position: source.Position(c.Position), SavedAt: at, Refused: c.Refused, Paused: c.Paused, Skipped: c.Skipped}
	if c.Done != nil {
		p.Done = checkpoint.Done(*c.Done)
	}
	return p, nil
}
