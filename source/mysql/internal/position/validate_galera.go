package position

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
)

// validateGalera validates a position that was saved on a Galera node or is opened on one. It always resumes at a file
// and offset, never by GTID.
func (v Validator) validateGalera(ctx context.Context, q *client.Session, at Position) (Start, error) {
	saved := at.Galera
	at.Galera = galeraNode(q)
	sameCluster := saved.cluster == at.Galera.cluster
	if sameCluster { // an XID means nothing in another cluster
		at.Galera.commit = saved.commit
	}

	resumeAt, err := v.locateOnNode(ctx, q, at, saved)
	if err != nil {
		return Start{}, err
	}
	if sameCluster && saved.node != at.Galera.node {
		if err := v.requireNodeInURL(saved); err != nil {
			return Start{}, err
		}
	}
	return StartAtOffset(resumeAt), nil
}

// locateOnNode returns the place of a position in the binlog of the connected node, which at.Galera describes. saved
// describes the node on which the position was saved.
//
// Say that it was saved on node A at offset 900, after a commit with the GTID 0-1-50 and the XID 77:
//
//   - On A, if offset 900 fits its binlog, the result is at.
//   - B has 0-1-50 with XID 77, but it ends at offset 1200. The result is offset 1200. A position in file mode
//     (OUTBOXD_MYSQL_POSITION=file) is never moved, and gets a fault instead.
//   - C has 0-1-50 with XID 78, which is another transaction. That is a fault, even if offset 900 fits.
//   - D lacks 0-1-50. The result is at if offset 900 fits, and otherwise a fault.
func (v Validator) locateOnNode(ctx context.Context, q *client.Session, at Position, saved Galera) (Position, error) {
	mismatch := v.validateOffsetOnNode(ctx, q, at)
	if mismatch != nil && fault.As(mismatch) == nil { // the check itself has failed
		return Position{}, mismatch
	}
	offsetFits := mismatch == nil
	sameNode := saved.node == at.Galera.node
	if offsetFits && sameNode {
		return at, nil
	}

	// Nodes can have the same offsets, so on another node the last commit is looked up even if the offset fits.
	if savedXID := at.Galera.commit.xid; savedXID != 0 {
		afterCommit, xid, err := v.findCommit(ctx, q, at)
		if err != nil {
			return Position{}, err
		}
		nodeHasGTID := xid != 0
		if nodeHasGTID && xid != savedXID {
			return Position{}, otherGaleraNode(saved, q.Addr, nil)
		}
		if nodeHasGTID && !offsetFits && at.ByGTID {
			return afterCommit, nil
		}
	}

	switch {
	case offsetFits:
		return at, nil
	case sameNode:
		return Position{}, mismatch
	}
	return Position{}, otherGaleraNode(saved, q.Addr, mismatch)
}

// requireNodeInURL fails if the client holds the lease, but its URL omits the node on which a position was saved. Each
// node has its own locks, so another instance could hold the lease on the omitted node.
func (v Validator) requireNodeInURL(saved Galera) error {
	holdsLease := v.Client.Pinned != ""
	if !holdsLease || slices.Contains(v.Client.Addrs(), saved.addr) {
		return nil
	}
	return fault.New(fault.CodeConfig, fault.ExitConfig, nil,
		fmt.Sprintf("the checkpoint was saved on Galera node %s, which the source URL omits", saved.addr),
		fault.Detail("Another instance could be active there unnoticed."),
		fault.Risk("No events are lost."),
		fault.Do("Add %s to the hosts in OUTBOXD_SOURCE_URL, even if that node is down.", saved.addr),
		fault.Do("If it is gone permanently, remove it after the next event is published."))
}

// validateOffsetOnNode returns a fault unless the position's file, offset, GTIDs and time all fit this server.
func (v Validator) validateOffsetOnNode(ctx context.Context, q *client.Session, at Position) error {
	if err := v.validateFile(ctx, q, at); err != nil {
		return err
	}
	onServer, err := v.loggedGTIDs(ctx, q, at)
	if err != nil {
		return err
	}
	if err := v.checkGTIDsAtOffset(ctx, q, at, onServer); err != nil {
		return err
	}

	// The time to compare is that of the position itself, not that of an earlier XA prepare.
	same, err := v.timestampsMatch(ctx, at.withoutXAPrepare())
	if err != nil {
		return err
	}
	if !same {
		return fault.New(fault.CodeDiverged, fault.ExitPosition, nil,
			fmt.Sprintf("the binlog at %s was written at another time than the checkpoint's", at.Coordinates()), FixIfSameServer)
	}
	return nil
}

// otherGaleraNode returns the fault for a position that the node at addr cannot resume from.
func otherGaleraNode(saved Galera, addr string, cause error) error {
	node := "the node this connector last read"
	if saved.addr != "" {
		node += " (" + saved.addr + ")"
	}
	return fault.New(fault.CodeDiverged, fault.ExitPosition, cause, "the checkpoint cannot be matched to the binlog of "+addr,
		fault.Detail("Galera nodes can give one GTID to different transactions, so outboxd stopped before skipping any event."),
		fault.Do("Put %s first in OUTBOXD_SOURCE_URL and make sure it is running.", node),
		FixRecover("If that node or its binlog is gone, run"),
		fault.Run("This command lists the settings that Galera failover needs:", "outboxd check"))
}

// findCommit looks up the GTID of the position's last commit in this node's binlog. It returns the position
// after that transaction and its XID, which is 0 if the node has no such commit.
func (v Validator) findCommit(ctx context.Context, q *client.Session, at Position) (after Position, xid uint64, err error) {
	if _, err := q.Query(ctx, "SET STATEMENT wsrep_sync_wait = 1 FOR SELECT 1"); err != nil {
		return at, 0, fmt.Errorf("wait for the Galera node to catch up: %w", err)
	}
	files, err := q.BinlogFiles(ctx)
	if err != nil {
		return at, 0, err
	}
	want := at.Galera.commit.gtid
	file, err := v.fileContaining(ctx, files, want)
	if err != nil {
		return at, 0, err
	}
	if file == "" {
		return at, 0, nil
	}

	search := commitSearch{gtid: want}
	err = v.Client.ScanFile(ctx, binlog.FileStart(file), search.observe, binlog.EventMariaGTID, binlog.EventXID)
	if err != nil {
		return at, 0, err
	}
	if search.xid == 0 {
		return at, 0, nil
	}

	// Move the position to the end of that transaction in this node's binlog, and clear what described the old place.
	at.File = file
	at.Offset = search.end
	at.LastOffset = search.start
	at.LastGTID = want.String()
	at.LastCommit = search.committed
	at.FileCreated = 0
	at.XAFile = ""
	at.Columns = "" // the stored columns may reflect DDL after that commit, which will be read again
	after, err = requireBoundary(ctx, q, at)
	return after, search.xid, err
}

// commitSearch finds the GTID event that begins a transaction, and the XID event that ends it.
type commitSearch struct {
	gtid mysql.MariadbGTID

	start, end uint64 // the transaction's offsets; each is 0 until it is found
	committed  time.Time
	xid        uint64
}

// observe receives the GTID and XID events of a file.
func (s *commitSearch) observe(e binlog.Event, from binlog.Coordinates) error {
	if s.start > 0 {
		// The GTID was found. This event ends the transaction, or begins the next if the transaction has no XID.
		if e.Type == binlog.EventXID {
			s.end = binlog.NextOffset(from.Offset, &e)
			s.xid = binlog.ParseXID(&e)
		}
		return client.ErrStopScan
	}
	if e.Type == binlog.EventXID {
		return nil
	}
	gtid, _, _, err := binlog.ParseMariaDBGTID(&e)
	if gtid == s.gtid {
		s.start = eventStart(&e, from)
		s.committed = time.Unix(int64(e.Timestamp), 0).UTC()
	}
	return err
}
