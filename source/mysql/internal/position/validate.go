package position

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
)

// Validator checks stored positions against the server that Client last refreshed.
type Validator struct{ Client *client.Client }

// Validate decides whether this server can go on from at without a gap, before a dump is asked for.
func (v Validator) Validate(ctx context.Context, q *client.Session, at Position) (Start, error) {
	if at.MariaDB != v.Client.Server.MariaDB {
		return Start{}, fault.Position(fault.CodeForeign, FixOtherServer, nil, "the checkpoint is of %s, the server is %s", flavorName(at.MariaDB), flavorName(v.Client.Server.MariaDB))
	}
	if at.MariaDB && (at.Galera.cluster != "" || v.Client.Server.Cluster.GaleraUUID != "") {
		return v.validateGalera(ctx, q, at)
	}
	if at.MariaDB {
		return v.validateMariaDB(ctx, q, at)
	}
	if at.ByGTID {
		return v.validateGTIDs(ctx, q, at)
	}
	if at.ServerUUID != v.Client.Server.UUID {
		return Start{}, fault.Position(fault.CodeForeign, FixOtherServer+"; if this server took over from it, file and position mean nothing here: "+FixRestartNow+", and turn GTIDs on, which can follow", nil,
			"the checkpoint's file and position belong to server %s, this is %s: either the address now leads to another server, or the name is reused", at.ServerUUID, v.Client.Server.UUID)
	}
	return StartAtOffset(at), v.validateFile(ctx, q, at)
}

func flavorName(mariadb bool) string {
	if mariadb {
		return "MariaDB"
	}
	return "MySQL"
}

// validateGTIDs compares sets on the server: it must have executed all of ours, and still have all others.
func (v Validator) validateGTIDs(ctx context.Context, q *client.Session, at Position) (Start, error) {
	q.WaitForGTIDs(ctx, at.GTIDs)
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
			"the server (%s) has not executed all transactions up to the checkpoint (%s): it is another server, was reset, took over and lost some, or its commits wait for a replica; it has %s", v.Client.Server.UUID, at.GTIDs, executed)
	}
	if !retainedRest {
		return Start{}, fault.Position(fault.CodePositionLost, FixCheckServer+"rows of those transactions may be missing in Kafka: run `outboxd verify` first; then "+SetCommand(UnionGTIDs(at.GTIDs, purged))+" goes on with all that the server still has", nil,
			"the server has purged binary logs that hold transactions behind the checkpoint: %s are gone, the checkpoint is %s", gap, at.GTIDs)
	}
	if !v.Client.Server.GTIDMode {
		return Start{}, fault.Config(fault.CodeServerSetting, FixCheckServer+FixGTIDModeOff, nil, "the checkpoint is in GTIDs, and the server's gtid_mode is not ON")
	}
	st := StartAtGTIDs(at)
	if purgedLast := text(6) == "1"; at.LastGTID != "" && !at.LastCommit.IsZero() && !purgedLast {
		st.GTIDs, st.VerifyLast = text(7), true
	}
	return st, nil
}

// validateFile looks for the file and compares its size. That a place is a border
// of events is told by what is read first.
func (v Validator) validateFile(ctx context.Context, q *client.Session, at Position) error {
	logs, err := q.BinlogFiles(ctx)
	if err != nil {
		return err
	}
	prefix := "" // on MySQL the server's uuid has matched
	if at.MariaDB {
		prefix = FixCheckServer
	}
	if at.XAFile != "" && !slices.ContainsFunc(logs, func(l client.BinlogFile) bool { return l.Name == at.XAFile }) {
		without := at
		without.XAFile, without.XAOffset = "", 0
		return fault.Position(fault.CodePositionLost, "the outbox rows of that transaction are not published: publish them by hand if it was committed; then "+without.SetCommand()+" goes on without it", nil,
			"binary log %s is gone, with an XA transaction with outbox rows that was prepared at %d and not decided", at.XAFile, at.XAOffset)
	}
	for _, l := range logs {
		switch {
		case l.Name != at.File:
		case l.Size < at.Offset:
			return fault.Position(fault.CodeDiverged, prefix+FixFromOldest, nil, "the checkpoint is at %s:%d, the file ends at %d: the server lost the end of its log or was reset", at.File, at.Offset, l.Size)
		default:
			return nil
		}
	}
	return fault.Position(fault.CodePositionLost, prefix+FixFromOldest, nil, "binary log %s is gone (the oldest is %s): it was purged, or the server was reset", at.File, logs[0].Name)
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
	return fault.Position(fault.CodeDiverged, FixIfReset, nil,
		"the last transaction before the checkpoint (%s) was committed at %s, the one of that name on this server at %s: the server was reset or built anew, or it is another one",
		name, p.LastCommit.Format(time.RFC3339Nano), found.Format(time.RFC3339Nano))
}

var (
	ownedUUID   = regexp.MustCompile(`[,\s]*([[:xdigit:]]{8}(?:-[[:xdigit:]]{4}){3}-[[:xdigit:]]{12})`)
	ownerThread = regexp.MustCompile(`#\d+`)
)

// ownedGTIDs converts @@global.gtid_owned to a GTID set. MySQL appends "#thread" to each transaction number and
// prints the next UUID without a separator, so only the UUID's fixed length shows where the thread id ends.
func ownedGTIDs(owned string) string {
	separated := ownedUUID.ReplaceAllString(owned, ",$1")
	return strings.TrimPrefix(ownerThread.ReplaceAllString(separated, ""), ",")
}
