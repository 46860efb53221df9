package mysql

import (
	"context"
	"fmt"
	"hash/crc32"
	"slices"
	"time"

	"github.com/outboxd/outboxd/fault"
)

// galeraNode returns a position's Galera fields for the server of q.
func (s *Source) galeraNode(q *session) galeraPosition {
	if !s.server.mariadb || s.server.cluster.galera == "" {
		return galeraPosition{}
	}
	return galeraPosition{cluster: s.server.cluster.galera, node: fmt.Sprintf("%08x", crc32.ChecksumIEEE([]byte(s.server.identity))), addr: q.addr}
}

// validateGalera validates a position that was saved on a Galera node or is opened on one. It never resumes
// by GTID. Either the position's file and offset fit this node, or the node logged the last commit
// with the same GTID and XID, and the stream resumes right after that.
func (s *Source) validateGalera(ctx context.Context, q *session, at place) (start, error) {
	saved, current := at.galera, s.galeraNode(q)
	if saved.cluster == current.cluster {
		current.commit = saved.commit
	}
	at.galera = current
	mismatch := s.validateOffset(ctx, q, at)
	if mismatch != nil && fault.As(mismatch) == nil {
		return start{}, mismatch
	}
	// Nodes can have the same offsets, so those alone do not identify one.
	sameNode := saved.node == current.node
	if current.commit.xid != 0 && (mismatch != nil || !sameNode) {
		after, xid, err := s.findCommit(ctx, q, at)
		switch {
		case err != nil:
			return start{}, err
		case xid != 0 && xid != current.commit.xid:
			return start{}, otherGaleraNode(saved, q.addr, nil)
		case xid != 0 && mismatch != nil && at.byGTID:
			at, mismatch = after, nil
		}
	}
	switch {
	case mismatch != nil && sameNode:
		return start{}, mismatch
	case mismatch != nil:
		return start{}, otherGaleraNode(saved, q.addr, mismatch)
	case s.lease != nil && !sameNode && saved.cluster == current.cluster && !slices.Contains(s.endpoint.addrs, saved.addr):
		return start{}, fault.Config(fault.CodeConfig, "add "+saved.addr+" to the hosts in OUTBOXD_SOURCE_URL, even if that node is down; remove it after the next event is published, if it is gone for good", nil,
			"the checkpoint was saved on Galera node %s, which the source URL omits, so another instance could be active there unnoticed; no events are lost", saved.addr)
	}
	return fromFile(at), nil
}

// validateOffset returns a fault unless the position's file, offset, GTIDs and time all fit this server.
func (s *Source) validateOffset(ctx context.Context, q *session, at place) error {
	if err := s.judgeFile(ctx, q, at); err != nil {
		return err
	}
	known, err := s.known(ctx, q, at)
	if err != nil {
		return err
	}
	if err := s.sameGTIDs(ctx, q, at, known); err != nil {
		return err
	}
	at.heldFile = ""
	if same, err := s.sameTimes(ctx, at); err != nil || same {
		return err
	}
	return fault.Position(fault.CodeDiverged, checkServerFirst+fromOldest, nil, "the binlog at %s was written at another time than the checkpoint's", at.id())
}

func otherGaleraNode(saved galeraPosition, addr string, cause error) error {
	node := "the node this connector last read"
	if saved.addr != "" {
		node += " (" + saved.addr + ")"
	}
	return fault.Position(fault.CodeDiverged, "put "+node+" first in OUTBOXD_SOURCE_URL and make sure it is running; if that node or its binlog is gone, "+fromOldest+
		". `outboxd check` lists the settings that Galera failover needs", cause,
		"the checkpoint cannot be matched to the binlog of %s, and Galera nodes can give one GTID to different transactions; outboxd stopped before skipping any event", addr)
}

// findCommit looks up the GTID of the position's last commit in this node's binlog. It returns the position
// after that transaction and its XID, which is 0 if the node has no such commit.
func (s *Source) findCommit(ctx context.Context, q *session, at place) (after place, xid uint64, err error) {
	if _, err := q.query(ctx, "SET STATEMENT wsrep_sync_wait = 1 FOR SELECT 1"); err != nil {
		return at, 0, fmt.Errorf("wait for the Galera node to catch up: %w", err)
	}
	logs, err := s.logs(ctx, q)
	if err != nil {
		return at, 0, err
	}
	want := at.galera.commit.gtid
	file, err := s.fileWith(ctx, logs, want)
	if err != nil || file == "" {
		return at, 0, err
	}
	at.file, at.from, at.last, at.born, at.heldFile = file, 0, want.String(), 0, ""
	_, err = s.scanTo(ctx, logPlace{file, 4}, logPlace{nextFile(file), 4}, func(e event, from logPlace) error {
		end := reckon(from.pos, e)
		switch {
		case at.from > 0 && e.kind == eventXID:
			at.pos, xid = end, xidOf(e)
			return errSeen
		case at.from > 0:
			return errSeen
		case e.kind == eventXID:
			return nil
		}
		gtid, _, _, err := parseMariaGTID(e)
		if gtid == want {
			at.from, at.at = end-uint64(e.size), time.Unix(int64(e.seconds), 0).UTC()
		}
		return err
	}, eventMariaGTID, eventXID)
	if err != nil || xid == 0 {
		return at, 0, err
	}
	after, err = s.inFile(ctx, q, at)
	return after, xid, err
}
