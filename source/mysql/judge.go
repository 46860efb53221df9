package mysql

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/cmdline"
)

// Start says how a dump is asked for, so that it gives what stands behind a place.
type Start struct {
	at     Position // what is read follows it
	ByGTID bool     // ask by gtids; else by file and pos
	GTIDs  string   // the server sends all others
	file   string
	Offset uint64 // of an event
	// VerifyLast tells that the transaction before the place comes first. It is passed
	// over when it is the one that was saved, and else nothing is read.
	VerifyLast bool
	// Auxiliary the stream: it ends at the log's end instead of waiting for more, and has a server id of its own.
	Auxiliary bool
}

// serverID is ours for one dump. MariaDB ends a dump when another one begins with its id, and waits until
// it has ended. One beside the stream may need a further one to understand what it reads, so each has another id.
func (st Start) serverID(ours uint32) uint32 {
	if st.Auxiliary {
		return ours ^ (1<<30 | rand.Uint32N(1<<30))
	}
	return ours
}

// flags of the dump command.
func (st Start) flags() uint16 {
	if st.Auxiliary {
		return 1 // BINLOG_DUMP_NON_BLOCK
	}
	return 0
}

// StartAtGTIDs asks for what stands behind at.
func StartAtGTIDs(at Position) Start { return Start{at: at, ByGTID: true, GTIDs: at.GTIDs} }

// StartAtOffset asks for what stands behind at, one transaction earlier where that can tell the place.
func StartAtOffset(at Position) Start {
	st := Start{at: at, file: at.File, Offset: at.Offset}
	switch {
	case at.LastOffset > 0 && at.LastOffset <= math.MaxUint32 && !at.LastCommit.IsZero():
		st.Offset, st.VerifyLast = at.LastOffset, true
	case at.XAFile == "" && at.Offset > math.MaxUint32: // no server can be asked for that, so all before it is passed over
		st.Offset = 4
	}
	if at.XAFile != "" {
		if st.file, st.Offset = at.XAFile, at.XAOffset; st.Offset > math.MaxUint32 {
			st.Offset = 4
		}
	}
	return st
}

// Validate decides whether this server can go on from at without a gap, before a dump is asked for.
func (s *Source) Validate(ctx context.Context, q *Session, at Position) (Start, error) {
	if at.MariaDB != s.server.MariaDB {
		return Start{}, fault.Position(fault.CodeForeign, FixOtherServer, nil, "the checkpoint is of %s, the server is %s", flavorName(at.MariaDB), flavorName(s.server.MariaDB))
	}
	if at.MariaDB && (at.galera.cluster != "" || s.server.cluster.GaleraUUID != "") {
		return s.validateGalera(ctx, q, at)
	}
	if at.MariaDB {
		return s.validateMariaDB(ctx, q, at)
	}
	if at.ByGTID {
		return s.validateGTIDs(ctx, q, at)
	}
	if at.ServerUUID != s.server.UUID {
		return Start{}, fault.Position(fault.CodeForeign, FixOtherServer+"; if this server took over from it, file and position mean nothing here: "+FixRestartNow+", and turn GTIDs on, which can follow", nil,
			"the checkpoint's file and position belong to server %s, this is %s: either the address now leads to another server, or the name is reused", at.ServerUUID, s.server.UUID)
	}
	return StartAtOffset(at), s.validateFile(ctx, q, at)
}

// Ways out.
const (
	FixOtherServer = "point OUTBOXD_SOURCE_URL at the server this connector has been reading; or, if this is meant to be a new connector, give it another OUTBOXD_NAME and its own checkpoint"
	fixVerifyFirst = "rows committed since the last saved place may be missing in Kafka: run `outboxd verify` first; then "
	FixRestartNow  = fixVerifyFirst + "run `outboxd checkpoint delete` and start with OUTBOXD_START=now"
	FixFromOldest  = fixVerifyFirst + "`outboxd checkpoint set --to oldest` goes on with all that the server's log still has, which may repeat events; or leave it all out with `outboxd checkpoint delete` and OUTBOXD_START=now"
)

// Harmless causes, which a fix names before any step that could lose events.
const (
	FixCheckServer = "first check that OUTBOXD_SOURCE_URL names the server this connector has been reading; if it does, "
	FixCheckName   = "if this connector has run before, check OUTBOXD_NAME, OUTBOXD_CHECKPOINT and OUTBOXD_KAFKA_BROKERS, which locate its checkpoint; "
)

// SetCommand is the command that goes on from a place, told as Locate takes it.
func SetCommand(text string) string {
	return "`outboxd checkpoint set --to " + cmdline.ShellQuote(text) + "`"
}

func flavorName(mariadb bool) string {
	if mariadb {
		return "MariaDB"
	}
	return "MySQL"
}

// WaitForGTIDs gives the server time to execute what it has of these GTIDs; wait is its function for that. A
// commit that waits for a replica's acknowledgement (AFTER_SYNC) was sent to us and is not executed yet, and a
// server that took over may still apply what it received before. It is judged by what it has then, whatever
// comes of the wait.
func (q *Session) WaitForGTIDs(ctx context.Context, wait, gtids string) {
	_, _ = q.Query(ctx, fmt.Sprintf("DO %s(?, %d)", wait, int(gtidWaitTimeout.Seconds())), gtids)
}

// validateGTIDs compares sets on the server: it must have executed all of ours, and still have all others.
func (s *Source) validateGTIDs(ctx context.Context, q *Session, at Position) (Start, error) {
	q.WaitForGTIDs(ctx, "WAIT_FOR_EXECUTED_GTID_SET", at.GTIDs)
	owned, err := q.QueryValue(ctx, "SELECT @@global.gtid_owned") // of commits that wait: they are in the log, and the server gives it on behind them
	if err != nil {
		return Start{}, fmt.Errorf("ask for the GTIDs under way: %w", err)
	}
	r, err := q.Query(ctx, "SELECT "+strings.Join([]string{
		"GTID_SUBSET(GTID_SUBTRACT(?, ?), @@global.gtid_executed)", "GTID_SUBSET(@@global.gtid_purged, ?)", "@@global.gtid_executed", "@@global.gtid_purged",
		"GTID_SUBTRACT(?, GTID_SUBTRACT(?, @@global.gtid_executed))", //nolint:dupword // what both have
		"GTID_SUBTRACT(@@global.gtid_purged, ?)",
		"GTID_SUBSET(?, @@global.gtid_purged)", "GTID_SUBTRACT(?, ?)",
	}, ", "), at.GTIDs, ownedGTIDs(owned), at.GTIDs, at.GTIDs, at.GTIDs, at.GTIDs, at.LastGTID, at.GTIDs, at.LastGTID)
	if err != nil {
		return Start{}, fmt.Errorf("compare GTIDs: %w", err)
	}
	text := func(i int) string { v, _ := r.GetString(0, i); return strings.ReplaceAll(v, "\n", "") }
	executedAll, retainedRest, executed, purged, common, gap := text(0) == "1", text(1) == "1", text(2), text(3), text(4), text(5)
	if !executedAll {
		fix, recovery := FixOtherServer, FixFromOldest
		if common != "" {
			fix = "if this server still applies what it received from another (SHOW REPLICA STATUS), wait for that and start again; if commits hang on this server, for no replica acknowledges them (semi-synchronous replication), see that one is connected, then start again; else " + FixOtherServer
			recovery = fixVerifyFirst + SetCommand(UnionGTIDs(common, purged)) + " goes on with everything it committed since; what was published and is not in this server stays in Kafka"
		}
		return Start{}, fault.Position(fault.CodeDiverged, fix+"; if this server took over from it and lost those transactions, "+recovery, nil,
			"the server (%s) has not executed all transactions up to the checkpoint (%s): it is another server, was reset, took over and lost some, or its commits wait for a replica; it has %s", s.server.UUID, at.GTIDs, executed)
	}
	if !retainedRest {
		return Start{}, fault.Position(fault.CodePositionLost, FixCheckServer+"rows of those transactions may be missing in Kafka: run `outboxd verify` first; then "+SetCommand(UnionGTIDs(at.GTIDs, purged))+" goes on with all that the server still has", nil,
			"the server has purged binary logs that hold transactions behind the checkpoint: %s are gone, the checkpoint is %s", gap, at.GTIDs)
	}
	if !s.server.GTIDMode {
		return Start{}, fault.Config(fault.CodeServerSetting, FixCheckServer+"turn gtid_mode back ON; where it is to stay off, "+FixRestartNow, nil, "the checkpoint is in GTIDs, and the server's gtid_mode is not ON")
	}
	st := StartAtGTIDs(at)
	if purgedLast := text(6) == "1"; at.LastGTID != "" && !at.LastCommit.IsZero() && !purgedLast {
		st.GTIDs, st.VerifyLast = text(7), true
	}
	return st, nil
}

// UnionGTIDs of two sets of MySQL that a server has given or taken.
func UnionGTIDs(a, b string) string {
	set, err := mysql.ParseMysqlGTIDSet(a)
	if err != nil || set.Update(b) != nil {
		return a
	}
	return set.String()
}

// validateFile looks for the file and compares its size. That a place is a border
// of events is told by what is read first.
func (s *Source) validateFile(ctx context.Context, q *Session, at Position) error {
	logs, err := s.BinlogFiles(ctx, q)
	if err != nil {
		return err
	}
	prefix := "" // on MySQL the server's uuid has matched
	if at.MariaDB {
		prefix = FixCheckServer
	}
	if at.XAFile != "" && !slices.ContainsFunc(logs, func(l BinlogFile) bool { return l.name == at.XAFile }) {
		without := at
		without.XAFile, without.XAOffset = "", 0
		return fault.Position(fault.CodePositionLost, "the outbox rows of that transaction are not published: publish them by hand if it was committed; then "+SetCommand(string(without.Encode()))+" goes on without it", nil,
			"binary log %s is gone, with an XA transaction with outbox rows that was prepared at %d and not decided", at.XAFile, at.XAOffset)
	}
	for _, l := range logs {
		switch {
		case l.name != at.File:
		case l.size < at.Offset:
			return fault.Position(fault.CodeDiverged, prefix+FixFromOldest, nil, "the checkpoint is at %s:%d, the file ends at %d: the server lost the end of its log or was reset", at.File, at.Offset, l.size)
		default:
			return nil
		}
	}
	return fault.Position(fault.CodePositionLost, prefix+FixFromOldest, nil, "binary log %s is gone (the oldest is %s): it was purged, or the server was reset", at.File, logs[0].name)
}

// BinlogFile is one of the server's files.
type BinlogFile struct {
	name string
	size uint64
}

// BinlogFiles lists the server's files, the oldest first; there is always one.
func (s *Source) BinlogFiles(ctx context.Context, q *Session) ([]BinlogFile, error) {
	r, err := q.Query(ctx, "SHOW BINARY LOGS")
	if err != nil {
		return nil, s.server.privilegeError(fmt.Errorf("list the binary logs: %w", err), s.server.monitorPrivilege())
	}
	logs := make([]BinlogFile, r.RowNumber())
	for i := range logs {
		logs[i].name, _ = r.GetString(i, 0)
		logs[i].size, _ = r.GetUint(i, 1)
	}
	if len(logs) == 0 {
		return nil, errors.New("list the binary logs: there is none")
	}
	return logs, nil
}

// CheckCommitTime compares the transaction before a place with the one that stands there on this server.
func (p Position) CheckCommitTime(found time.Time) error {
	if found.Equal(p.LastCommit) {
		return nil
	}
	name := p.LastGTID
	if name == "" {
		name = fmt.Sprintf("%s:%d", p.File, p.LastOffset)
	}
	return fault.Position(fault.CodeDiverged, FixOtherServer+"; if this one was reset or built anew, "+FixFromOldest, nil,
		"the last transaction before the checkpoint (%s) was committed at %s, the one of that name on this server at %s: the server was reset or built anew, or it is another one",
		name, p.LastCommit.Format(time.RFC3339Nano), found.Format(time.RFC3339Nano))
}
