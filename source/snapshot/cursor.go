package snapshot

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
)

// Cursor records what remains of a snapshot, so that another process can resume. It includes the settings that the
// snapshot started with, so that a configuration change cannot move the boundary between read and remaining rows. The
// JSON keys are a stored format.
type Cursor struct {
	At     time.Time `json:"at"`              // when the snapshot was taken; used as the commit time of its rows
	Where  string    `json:"where,omitempty"` // the SQL condition that selects the rows; "" for all
	Done   int64     `json:"done"`            // number of rows read
	Tables []Table   `json:"tables"`          // unfinished tables; the first is being read
	// Reported is set if the source has told the engine which rows Where omits (database.TableStart), so that they do not
	// count as delivered. It must then do so again when it resumes the snapshot: a row may have been updated meanwhile
	// so that Where no longer selects it.
	Reported bool `json:"reported,omitempty"`
}

// Table is the remaining part of one table: the rows with a sort key in (After, Through].
type Table struct {
	Schema  string   `json:"schema"`
	Name    string   `json:"name"`
	Order   []string `json:"order"`           // SQL expressions, ascending, never NULL
	After   []string `json:"after,omitempty"` // sort key of the last row read, in the source's notation
	Through []string `json:"through"`         // sort key of the last row when the snapshot was taken

	// These reveal deletions to a newer view.
	Unread int64 `json:"unread,omitempty"` // the rows that remain, without late ones; 0 if they were not counted
	Total  int64 `json:"total,omitempty"`  // only with Cursor.Where: all rows up to Through, whether it selects them or not
	Lost   int64 `json:"lost,omitempty"`   // the unread rows that a newer view has lacked
}

// advance returns the cursor after n more rows of the first table, including late ones. The last had sortKey.
func (c *Cursor) advance(sortKey []string, n, late int64) *Cursor {
	next := *c
	next.Done += n
	next.Tables = slices.Clone(c.Tables)
	next.Tables[0].After = sortKey
	next.Tables[0].Unread = max(0, c.Tables[0].Unread-(n-late))
	return &next
}

// nextTable returns the cursor after the final n rows of the first table, or nil if no table remains.
func (c *Cursor) nextTable(n int64) *Cursor {
	if len(c.Tables) == 1 {
		return nil
	}
	next := *c
	next.Done += n
	next.Tables = c.Tables[1:]
	return &next
}

// Text encodes the cursor for ParseCursor.
func (c *Cursor) Text() string {
	b, err := json.Marshal(c)
	if err != nil {
		panic(fmt.Sprintf("encode cursor: %v", err)) // strings, numbers and a time always encode
	}
	return string(b)
}

// ParseCursor decodes the result of Cursor.Text.
func ParseCursor(text string) (*Cursor, error) {
	var c Cursor
	if err := json.Unmarshal([]byte(text), &c); err != nil {
		return nil, fmt.Errorf("snapshot: %w", err)
	}
	if len(c.Tables) == 0 || c.At.IsZero() {
		return nil, errors.New("snapshot: a field is missing")
	}
	for _, t := range c.Tables {
		if !t.isWellFormed() {
			return nil, fmt.Errorf("snapshot: the cursor of table %q does not match its sort order", t.Name)
		}
	}
	return &c, nil
}

// isWellFormed reports whether t has a name and an order, and its sort keys have one value for each expression.
func (t Table) isWellFormed() bool {
	if t.Name == "" || len(t.Order) == 0 {
		return false
	}
	return len(t.Through) == len(t.Order) && (t.After == nil || len(t.After) == len(t.Order))
}

// CheckConfig verifies that the snapshot can resume with the current configuration. where is the
// configured row filter. lookup returns a table's display name and whether it is still configured.
func (c *Cursor) CheckConfig(
	where string,
	lookup func(Table) (name string, configured bool),
	logger *zap.Logger,
) error {
	for _, t := range c.Tables {
		if name, configured := lookup(t); !configured {
			return fault.Config(fault.CodeConfig,
				fmt.Sprintf("Put %s back into OUTBOXD_TABLES until the snapshot is done.", name), nil,
				"the unfinished snapshot includes table %s, which is no longer in OUTBOXD_TABLES", name)
		}
	}
	if c.Where != where {
		logger.Warn("OUTBOXD_SNAPSHOT_WHERE changed; the snapshot continues with its original condition",
			zap.String("where", c.Where))
	}
	return nil
}

// Without returns the cursor without the tables that are gone, or nil if none remains. c may be nil.
func (c *Cursor) Without(gone func(Table) bool) *Cursor {
	if c == nil {
		return nil
	}
	next := *c
	next.Tables = slices.DeleteFunc(slices.Clone(c.Tables), gone)
	if len(next.Tables) == 0 {
		return nil
	}
	return &next
}
