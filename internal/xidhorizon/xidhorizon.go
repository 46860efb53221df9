// Package xidhorizon selects the rows of Postgres tables that were written recently, so that a second read of a table
// need not transfer all of it.
package xidhorizon

import (
	"fmt"
	"strconv"
	"strings"
)

// firstNormalXID is the lowest transaction id that is ordered with the others.
const firstNormalXID = 3

// Horizon is a moment in the history of some tables.
type Horizon struct {
	XID       uint32   // every earlier transaction had ended
	Relations []uint32 // the OIDs of the tables and their partitions
}

// Include moves the horizon back to a row's xmin, unless that is later.
func (h *Horizon) Include(xmin string) {
	xid, err := strconv.ParseUint(xmin, 10, 32)
	distance := int32(uint32(xid) - h.XID) // ids wrap around
	const farthest = 1 << 30               // beyond it, a frozen row's id may be of an earlier epoch
	switch {
	case h.XID == 0:
	case err != nil, xid < firstNormalXID, distance < -farthest, distance > farthest:
		h.XID = 0
	case distance < 0:
		h.XID = uint32(xid)
	}
}

// Condition returns SQL that is true at least for the rows that were written or attached since, or "" for all rows.
func (h *Horizon) Condition() string {
	if h.XID == 0 {
		return ""
	}
	oids := make([]string, len(h.Relations))
	for i, oid := range h.Relations {
		oids[i] = strconv.FormatUint(uint64(oid), 10)
	}
	// The subquery is evaluated once. A horizon that has become too old to compare has a negative age.
	return fmt.Sprintf("age(xmin) <= (SELECT CASE WHEN a < 0 THEN 2147483647 ELSE a END FROM age('%d'::xid) a) OR tableoid <> ALL ('{%s}'::oid[])",
		h.XID, strings.Join(oids, ","))
}
