package mysql

import (
	"github.com/outboxd/outboxd/internal/snapshot"
	"github.com/outboxd/outboxd/source"
)

// DescribePosition returns p as a DBA reads it: a GTID set, a MariaDB GTID position, or file:offset.
// It returns "" if p is not a MySQL or MariaDB position.
func DescribePosition(p source.Position) string {
	suffix := ""
	if pair, joining := snapshot.PairOf(p); joining {
		p, suffix = pair.Known, " (adding tables)"
	}
	at, err := Parse(p)
	if err != nil {
		return ""
	}
	if at.snapshot != nil {
		suffix = " (snapshot in progress)"
	}
	switch {
	case at.ByGTID && at.GTIDs != "":
		return at.GTIDs + suffix
	case at.File != "":
		return at.id() + suffix
	}
	return "empty GTID set" + suffix
}
