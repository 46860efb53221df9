package recovery

import (
	"fmt"
	"strconv"
	"strings"
)

// firstNormalXID is the lowest transaction id that is ordered with the others.
const firstNormalXID = 3

// A horizon is a moment in the history of Postgres tables. It selects the rows that were written since, so that a second
// read need not transfer all of them.
type horizon struct {
	xid       uint32   // every earlier transaction had ended
	relations []uint32 // the OIDs of the tables and their partitions
}

// include moves the horizon back to a row's xmin, unless that is later.
func (h *horizon) include(xmin string) {
	xid, err := strconv.ParseUint(xmin, 10, 32)
	distance := int32(uint32(xid) - h.xid) // ids wrap around
	const farthest = 1 << 30               // beyond it, a frozen row's id may be of an earlier epoch
	switch {
	case h.xid == 0:
	case err != nil, xid < firstNormalXID, distance < -farthest, distance > farthest:
		h.xid = 0
	case distance < 0:
		h.xid = uint32(xid)
	}
}

// condition returns SQL that is true at least for the rows that were written or attached since, or "" for all rows.
func (h *horizon) condition() string {
	if h.xid == 0 {
		return ""
	}
	oids := make([]string, len(h.relations))
	for i, oid := range h.relations {
		oids[i] = strconv.FormatUint(uint64(oid), 10)
	}
	// The subquery is evaluated once. A horizon that has become too old to compare has a negative age.
	return fmt.Sprintf("age(xmin) <= (SELECT CASE WHEN a < 0 THEN 2147483647 ELSE a END FROM age('%d'::xid) a) OR tableoid <> ALL ('{%s}'::oid[])",
		h.xid, strings.Join(oids, ","))
}
