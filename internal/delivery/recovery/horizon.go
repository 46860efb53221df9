package recovery

import (
	"fmt"
	"strconv"
	"strings"
)

const (
	// firstNormalXID is the lowest transaction id that is ordered with the others. Lower ones are reserved, such as
	// that of frozen rows.
	firstNormalXID = 3
	// maxXIDDistance is how far apart two transaction ids can be for their order to be trusted. Ids wrap around, so a
	// more distant one may be that of a frozen row from an earlier cycle.
	maxXIDDistance = 1 << 30
)

// A horizon is a moment in the history of Postgres tables, expressed as a transaction id.
//
// A recovery reads the tables twice: to compare them, and to publish the missing rows. It takes a horizon before the
// first read, and moves it back to the oldest row that it compares. The second read then asks only for the rows that
// were written since the horizon, instead of transferring all of them.
type horizon struct {
	xid       uint32   // every earlier transaction had ended; 0 means that all rows must be read
	relations []uint32 // the OIDs of the tables and their partitions
}

// include moves the horizon back to a row's xmin, the transaction that wrote it, if xmin is earlier. If xmin cannot
// be compared with the horizon, all rows must be read.
func (h *horizon) include(xmin string) {
	if h.xid == 0 {
		return
	}
	xid, err := strconv.ParseUint(xmin, 10, 32)
	if err != nil || xid < firstNormalXID {
		h.xid = 0
		return
	}
	distance := int32(uint32(xid) - h.xid) // negative if xid is earlier, even across a wraparound
	switch {
	case distance < -maxXIDDistance, distance > maxXIDDistance:
		h.xid = 0
	case distance < 0:
		h.xid = uint32(xid)
	}
}

// condition returns SQL that is true at least for the rows that were written or attached since the horizon. It returns
// "" if all rows must be read.
func (h *horizon) condition() string {
	if h.xid == 0 {
		return ""
	}
	oids := make([]string, len(h.relations))
	for i, oid := range h.relations {
		oids[i] = strconv.FormatUint(uint64(oid), 10)
	}
	// The first term selects the rows that are no older than the horizon; its subquery is evaluated once. A horizon
	// that has become too old to compare has a negative age, which is replaced by the highest, to select every row.
	// The second term selects the rows of partitions that were attached since, whose xmin may be of any age.
	const format = "age(xmin) <= (SELECT CASE WHEN a < 0 THEN 2147483647 ELSE a END FROM age('%d'::xid) a) OR tableoid <> ALL ('{%s}'::oid[])"
	return fmt.Sprintf(format, h.xid, strings.Join(oids, ","))
}
