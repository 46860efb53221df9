package mysql

import (
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/admin"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
)

// Coordinates converts a position for another binlog reader: file, offset and, if present, GTIDs.
// It fails for a position that those cannot express.
func Coordinates(pos source.Position) (file string, offset uint64, gtids string, err error) {
	return admin.Coordinates(pos)
}

// DescribePosition returns p as a DBA reads it: a GTID set, a MariaDB GTID position, or file:offset.
// It returns "" if p is not a MySQL or MariaDB position.
func DescribePosition(p source.Position) string { return position.Describe(p) }
