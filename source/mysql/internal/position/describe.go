package position

import (
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/snapshot"
)

// Describe returns p as a DBA reads it, or "" if it is not a MySQL or MariaDB position.
func Describe(p source.Position) string {
	suffix := ""
	// While tables are being added, p has two parts. Known is the position of the tables that were there before.
	if pair, adding := snapshot.ParsePair(p); adding {
		p = pair.Known
		suffix = " (adding tables)"
	}
	at, err := Parse(p)
	if err != nil {
		return ""
	}
	if at.Snapshot != nil {
		suffix = " (snapshot in progress)"
	}
	switch {
	case at.ByGTID && at.GTIDs != "":
		return at.GTIDs + suffix
	case at.File != "":
		return at.Coordinates().String() + suffix
	}
	return "empty GTID set" + suffix
}
