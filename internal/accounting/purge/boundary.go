package purge

import (
	"bytes"
	"math/big"
	"strconv"
	"strings"
	"time"

	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/source/creation"
	"github.com/outboxd/outboxd/source/database"
)

// Boundary is an operator's statement that this connector has been responsible for every row from some point on. The
// zero value includes no row.
//
// It covers rows that are older than the ledger. If the ledger began after row 1000, the rows up to there cannot be
// verified and are kept. With FromID "400", those from 400 on are purged. It also waives an objection that may be
// groundless; see evidence.Objection.
type Boundary struct {
	Since  time.Time // the earliest creation time, or zero
	FromID string    // the lowest id, or ""
}

// IsZero reports whether no boundary was given.
func (b Boundary) IsZero() bool { return b.Since.IsZero() && b.FromID == "" }

// inZoneOf returns b with Since as a value of the creation time column, which may hold local times. If the column's
// zone is uncertain, that is the latest value that Since can have, so that no earlier row is included.
func (b Boundary) inZoneOf(clock creation.Clock) Boundary {
	if !b.Since.IsZero() {
		b.Since = clock.Upper(b.Since)
	}
	return b
}

// includes reports whether a row is known to satisfy every bound that is set.
func (b Boundary) includes(row *database.Candidate) bool {
	if b.IsZero() {
		return false
	}
	mayBeEarlier := row.Created.IsZero() || row.Created.Before(b.Since)
	if !b.Since.IsZero() && mayBeEarlier {
		return false
	}
	return b.FromID == "" || atLeast(row.ID, b.FromID)
}

// widen makes b include a row. It prefers the id, if that is an integer, because that needs no margin.
func (b *Boundary) widen(row *database.Candidate) {
	if _, err := strconv.ParseInt(string(row.ID), 10, 64); err == nil || row.Created.IsZero() {
		if b.FromID == "" || !atLeast(row.ID, b.FromID) {
			b.FromID = cmdline.EventID(row.ID)
		}
		return
	}
	if since := row.Created.Add(-creation.ZoneMargin).Truncate(time.Hour); b.Since.IsZero() || since.Before(b.Since) {
		b.Since = since
	}
}

// waiverCommand returns the command that deletes the rows which t has kept for a waivable objection, or "".
func (c Connector) waiverCommand(t *table, olderThan time.Duration) string {
	if t.waiver.IsZero() {
		return ""
	}
	command := "outboxd purge --older-than " + olderThan.String()
	if c.TableFlag != nil {
		command += " --table " + cmdline.ShellQuote(c.TableFlag(t.Table()))
	}
	if !t.waiver.Since.IsZero() {
		return command + " --since " + t.waiver.Since.UTC().Format(time.RFC3339)
	}
	return command + " --from-id " + cmdline.ShellQuote(t.waiver.FromID)
}

// atLeast reports whether id is at or after bound. Integers compare by value. Other ids compare bytewise, and only if
// their lengths are equal, which orders UUIDv7 and ULID values by time. A binary bound is written as 0x… or as a UUID.
func atLeast(id []byte, bound string) bool {
	if idNumber, ok := new(big.Int).SetString(string(id), 10); ok {
		if boundNumber, ok := new(big.Int).SetString(bound, 10); ok {
			return idNumber.Cmp(boundNumber) >= 0
		}
	}
	if raw, ok := cmdline.BinaryID(bound); ok && len(raw) == len(id) {
		return bytes.Compare(id, raw) >= 0
	}
	if len(id) != len(bound) {
		return false
	}
	// Letter case carries no meaning in a UUID or ULID, but it may in another id. So id counts as later only if it is
	// later both with and without regard to case: "a1" is not after "B1", although its bytes are.
	text := string(id)
	if strings.EqualFold(text, bound) {
		return true
	}
	return text > bound && strings.ToLower(text) > strings.ToLower(bound)
}
