package position

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
)

// Validator checks stored positions against a server. It relies on Client.Server, the description of that server as of
// the Client's last refresh.
type Validator struct{ Client *client.Client }

// Validate checks that the server can resume from at without a gap, and returns how to request the dump.
func (v Validator) Validate(ctx context.Context, q *client.Session, at Position) (Start, error) {
	at, err := v.skipPurgedFiles(ctx, q, at)
	if err != nil {
		return Start{}, err
	}

	server := &v.Client.Server
	at = at.On(server)
	switch {
	case at.MariaDB != server.MariaDB:
		return Start{}, fault.New(fault.CodeForeign, fault.ExitPosition, nil, cmdline.DatabaseIsOther,
			fault.Detail("The checkpoint is from %s, but the server is %s.", flavorName(at.MariaDB), flavorName(server.MariaDB)),
			fixIfReplaced)
	case at.MariaDB && (at.Galera.inCluster() || server.Cluster.GaleraUUID != ""):
		return v.validateGalera(ctx, q, at)
	case at.MariaDB:
		return v.validateMariaDB(ctx, q, at)
	case at.ByGTID:
		return v.validateGTIDs(ctx, q, at)
	case at.ServerUUID != server.UUID:
		return Start{}, fault.New(fault.CodeForeign, fault.ExitPosition, nil, cmdline.DatabaseIsOther,
			fault.Detail("The checkpoint's file and offset belong to server %s, but this is %s.", at.ServerUUID, server.UUID),
			fixIfReplaced,
			fault.Do("If this was a failover, enable GTIDs afterwards, so that the next one works."))
	}
	// What remains is a file and offset on this MySQL server.
	return StartAtOffset(at), v.validateFile(ctx, q, at)
}

func flavorName(mariadb bool) string {
	if mariadb {
		return "MariaDB"
	}
	return "MySQL"
}

// validateGTIDs requires that a MySQL server has executed every transaction in the position, and has purged no others.
func (v Validator) validateGTIDs(ctx context.Context, q *client.Session, at Position) (Start, error) {
	sets, err := awaitAndCompareGTIDs(ctx, q, at)
	if err != nil {
		return Start{}, err
	}
	if !sets.executedAll {
		return Start{}, v.notExecutedError(at, sets.executed, sets.common)
	}
	if !sets.retainsUnread {
		return Start{}, fault.New(fault.CodePositionLost, fault.ExitPosition, nil, "MySQL purged binlogs that outboxd had not read yet",
			fault.Detail("The transactions %s are gone, and the checkpoint is %s.", sets.purgedUnread, at.GTIDs),
			FixIfSameServer)
	}
	if !v.Client.Server.GTIDMode {
		return Start{}, fault.New(fault.CodeServerSetting, fault.ExitConfig, nil, "the checkpoint uses GTIDs, but the server's gtid_mode is not ON",
			fixCheckServer, FixGTIDModeOff)
	}

	// A server that was reset reuses GTIDs. To detect that, have it send the position's last transaction again if it
	// can, so that the decoder can compare the commit time.
	start := StartAtGTIDs(at)
	if at.knowsLastTransaction() && !sets.purgedLast {
		start.GTIDs = sets.withoutLast
		start.VerifyLast = true
	}
	return start, nil
}

// gtidComparison relates a position's GTIDs to those of a MySQL server.
type gtidComparison struct {
	executedAll   bool   // the server has executed, or is committing, all of the position's transactions
	retainsUnread bool   // it has purged no transaction that the position lacks
	executed      string // the server's gtid_executed
	common        string // the position's transactions that it has executed
	purgedUnread  string // the purged transactions that the position lacks
	purgedLast    bool   // it has purged the position's last transaction
	withoutLast   string // the position's transactions except that one
}

// executedSubsetSQL is the intersection of gtid_executed and a set, which must be passed twice.
const executedSubsetSQL = "GTID_SUBTRACT(?, GTID_SUBTRACT(?, @@global.gtid_executed))" //nolint:dupword // A - (A - B)

// awaitAndCompareGTIDs is compareGTIDs, but gives a server that lacks a transaction time to catch up.
func awaitAndCompareGTIDs(ctx context.Context, q *client.Session, at Position) (gtidComparison, error) {
	sets, err := compareGTIDs(ctx, q, at, "")
	if err != nil || sets.executedAll {
		return sets, err
	}
	q.WaitForGTIDs(ctx, at.GTIDs, sets.common)

	// A commit that waits for a replica is logged and sent, but counts as owned instead of executed.
	owned, err := q.QueryValue(ctx, "SELECT @@global.gtid_owned")
	if err != nil {
		return gtidComparison{}, fmt.Errorf("query gtid_owned: %w", err)
	}
	return compareGTIDs(ctx, q, at, ownedGTIDs(owned))
}

// compareGTIDs compares at with the server. The transactions in committing count as executed.
func compareGTIDs(ctx context.Context, q *client.Session, at Position, committing string) (gtidComparison, error) {
	// Select one column for each field of gtidComparison, in the order of the fields.
	var columns []string
	var args []any
	add := func(expression string, arguments ...any) {
		columns = append(columns, expression)
		args = append(args, arguments...)
	}
	add("GTID_SUBSET(GTID_SUBTRACT(?, ?), @@global.gtid_executed)", at.GTIDs, committing)
	add("GTID_SUBSET(@@global.gtid_purged, ?)", at.GTIDs)
	add("@@global.gtid_executed")
	add(executedSubsetSQL, at.GTIDs, at.GTIDs)
	add("GTID_SUBTRACT(@@global.gtid_purged, ?)", at.GTIDs)
	add("GTID_SUBSET(?, @@global.gtid_purged)", at.LastGTID)
	add("GTID_SUBTRACT(?, ?)", at.GTIDs, at.LastGTID)
	r, err := q.Query(ctx, "SELECT "+strings.Join(columns, ", "), args...)
	if err != nil {
		return gtidComparison{}, fmt.Errorf("compare GTIDs: %w", err)
	}

	text := func(i int) string { return strings.ReplaceAll(r.Text(0, i), "\n", "") }
	return gtidComparison{
		executedAll:   text(0) == "1",
		retainsUnread: text(1) == "1",
		executed:      text(2),
		common:        text(3),
		purgedUnread:  text(4),
		purgedLast:    text(5) == "1",
		withoutLast:   text(6),
	}, nil
}

// notExecutedError reports that the server lacks transactions of at. executed is the server's gtid_executed, and common
// has the transactions of at that are in it.
func (v Validator) notExecutedError(at Position, executed, common string) error {
	lacks := fault.Detail("It has not executed all transactions up to the checkpoint (%s). It has executed %s.", at.GTIDs, cmp.Or(executed, "no transaction"))
	switch {
	case common != "":
		return fault.New(fault.CodeDiverged, fault.ExitPosition, nil, cmdline.DatabaseIsBehind, lacks,
			fault.Do("If it is still applying its relay log (SHOW REPLICA STATUS), wait for that. If its commits are waiting for a semi-synchronous replica, connect one. Then start again."),
			fault.Do("Otherwise check that OUTBOXD_SOURCE_URL names the current primary."),
			FixRecover("If it does, run"))
	case strings.Contains(at.GTIDs, v.Client.Server.UUID): // some of those transactions originated on this server
		return fault.New(fault.CodeDiverged, fault.ExitPosition, nil, "the database's binlog has started over, as after a reset or a restore", lacks, FixIfSameServer)
	}
	cause := fault.Position(fault.CodeForeign, "", nil, "the server and the checkpoint have no transaction in common")
	return fault.New(fault.CodeDiverged, fault.ExitPosition, cause, cmdline.DatabaseIsOther, fixIfReplaced)
}

// validateFile checks that the position's files exist and that the offset is within its file. The decoder checks later
// that the offset is an event boundary.
func (v Validator) validateFile(ctx context.Context, q *client.Session, at Position) error {
	files, err := q.BinlogFiles(ctx)
	if err != nil {
		return err
	}
	if at.NeedsXAPrepare() && !hasFile(files, at.XAFile) {
		return fault.New(fault.CodePositionLost, fault.ExitPosition, nil,
			fmt.Sprintf("binlog %s is gone, and it held an undecided XA transaction with outbox rows, prepared at offset %d", at.XAFile, at.XAOffset),
			fault.Do("If XA RECOVER still lists that transaction, commit it or roll it back."),
			FixRecover("Then run"))
	}

	// On MariaDB this may be the wrong server, so the fix begins with checking that. On MySQL the UUID has matched.
	fix := FixRecover("Run")
	if at.MariaDB {
		fix = FixIfSameServer
	}
	i := indexOfFile(files, at.File)
	if i < 0 {
		return fault.New(fault.CodePositionLost, fault.ExitPosition, nil, fmt.Sprintf("binlog %s is gone (the oldest is %s)", at.File, files[0].Name),
			fault.Detail("It was purged, or the server was restored or reset."), fix)
	}
	if files[i].Size < at.Offset {
		return fault.New(fault.CodeDiverged, fault.ExitPosition, nil, cmdline.DatabaseIsBehind,
			fault.Detail("The checkpoint is at %s:%d, but the file ends at %d. A crash or a reset of the binlog has that effect too.", at.File, at.Offset, files[i].Size), fix)
	}
	return nil
}

// indexOfFile returns -1 if no file has that name.
func indexOfFile(files []client.BinlogFile, name string) int {
	return slices.IndexFunc(files, func(f client.BinlogFile) bool { return f.Name == name })
}

func hasFile(files []client.BinlogFile, name string) bool { return indexOfFile(files, name) >= 0 }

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
