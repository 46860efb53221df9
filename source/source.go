// Package source has what comes out of a database's log: a [Batch] of rows, each with its [Table], and the [Position]
// after them. It also has the sets by which rows are described without their contents. Package database has the
// interface that yields them.
//
// No type of a database driver appears here. The package, like those below it, is exported only because of the module's
// layout, and may change in any release.
package source

import (
	"cmp"
	"net/url"
	"regexp"
	"strings"

	"github.com/outboxd/outboxd/fault"
)

// Position is a resume point in a database's log, together with the identity of that log's history. Its format is the
// kind of source, a version number, '?', and source-specific text. Only the source that created a position interprets
// it; the engine neither parses nor compares positions. The zero value means no position.
type Position string

var positionPrefix = regexp.MustCompile(`^([a-z]+)[0-9]+\?`)

// Kind returns the kind of source that created the position, or "" if p is not a position.
// It distinguishes another source's position from a corrupt one.
func (p Position) Kind() string {
	if m := positionPrefix.FindStringSubmatch(string(p)); m != nil {
		return m[1]
	}
	return ""
}

// Unfinished returns a fault if p only records that a recovery, a teardown or a cutover has begun. No stream can be
// opened from such a position. Those commands store it before they change the server.
func (p Position) Unfinished() error {
	switch p.Kind() {
	case RecoveryKind:
		_, query, _ := strings.Cut(string(p), "?")
		fields, _ := url.ParseQuery(query) // `outboxd recover` reports a damaged position
		return fault.New(fault.CodeUnfinished, fault.ExitPosition, nil,
			"a recovery was started and has not finished, so events may still be missing from Kafka",
			fault.Run("Run the recovery again. It continues without duplicates:", cmp.Or(fields.Get("command"), "outboxd recover")))
	case TeardownKind:
		return fault.New(fault.CodeUnfinished, fault.ExitPosition, nil, "a teardown was started and has not finished",
			fault.Run("To remove the rest, run:", "outboxd teardown"))
	case CutoverKind:
		return fault.New(fault.CodeUnfinished, fault.ExitPosition, nil,
			"the cutover from Debezium has not finished, and starting now could skip or duplicate events",
			fault.Do("Stop the Debezium connector, then repeat `outboxd import-debezium` with --apply."))
	}
	return nil
}

// The kinds of the positions for which Unfinished returns an error.
const (
	RecoveryKind = "recovery"
	TeardownKind = "teardown"
	CutoverKind  = "cutover"
)
