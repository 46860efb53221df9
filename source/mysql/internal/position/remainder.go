package position

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
)

// Remainder finds the part of the binlog that can still be read once the saved position is unusable, because the server
// has purged it or has another history. A recovery publishes the missed rows from the tables, and continues with that
// part. If the position is in file 5 and the files up to 7 were purged, for example, the remainder begins with file 8.
//
// When in doubt it chooses a later start. The recovery finds the rows before the start in the tables, whereas a start
// that is too early would publish delivered rows again.
type Remainder struct {
	Client  *client.Client
	Locator Locator
}

// Find returns the earliest position after which no transaction is known to be delivered, or false if it cannot tell.
// The result is not validated. lost is the unusable position, and code says why it was rejected:
//
//   - fault.CodePositionLost: the binlog after it was purged.
//   - fault.CodeForeign: it seems to belong to another server. Only MariaDB may still have a remainder then.
//   - Any other code: the server's history has diverged from it.
func (r Remainder) Find(ctx context.Context, q *client.Session, lost Position, code string) (from Position, found bool, err error) {
	if code == fault.CodeForeign && (!lost.MariaDB || !q.Server().MariaDB) {
		return Position{}, false, nil
	}
	r.Locator = r.Locator.withModeOf(lost)
	files, err := q.BinlogFiles(ctx)
	if err != nil {
		return Position{}, false, err
	}
	oldest, err := r.Locator.Resolve(ctx, q, "oldest")
	if err != nil {
		return Position{}, false, err
	}

	purged := code == fault.CodePositionLost
	switch {
	case code == fault.CodeForeign:
		return r.findPromotion(ctx, q, lost, files)
	case lost.UsesMySQLGTIDs():
		return r.findByGTIDs(ctx, q, lost, oldest, endOf(files), purged)
	case purged:
		return r.findAfterPurge(ctx, q, lost, oldest, files)
	}
	return r.findByTime(ctx, q, lost, files)
}

// findAfterPurge is Find for a purged position that is MariaDB's, or has only a file and offset. oldest is the start of
// the binlog that is left.
func (r Remainder) findAfterPurge(ctx context.Context, q *client.Session, lost, oldest Position, files []client.BinlogFile) (from Position, found bool, err error) {
	// If only the file with an undecided XA transaction was purged, the position is usable without it.
	if lost.NeedsXAPrepare() && !hasFile(files, lost.XAFile) && hasFile(files, lost.File) {
		return lost.withoutXAPrepare(), true, nil
	}

	// The whole binlog may follow lost, but the positions of different Galera nodes cannot be compared.
	if lost.Galera.node == oldest.Galera.node && oldest.covers(lost) {
		return oldest, true, nil
	}
	return r.findByTime(ctx, q, lost, files)
}

// resolve returns the position at some coordinates, in the form of Find's results.
func (r Remainder) resolve(ctx context.Context, q *client.Session, at binlog.Coordinates) (Position, bool, error) {
	from, err := r.Locator.Resolve(ctx, q, at.String())
	return from, err == nil, err
}

// endOf returns the end of the newest file.
func endOf(files []client.BinlogFile) binlog.Coordinates {
	newest := files[len(files)-1]
	return binlog.Coordinates{File: newest.Name, Offset: newest.Size}
}

// findByTime returns the start of the first file whose transactions all committed after the position lost. Commit times
// are all that can be compared if the server was reset, is missing the end of a file, or is another Galera node.
func (r Remainder) findByTime(ctx context.Context, q *client.Session, lost Position, files []client.BinlogFile) (from Position, found bool, err error) {
	first, err := searchFiles(files, func(file string) (bool, error) {
		return r.startsAfter(ctx, file, endOf(files), lost)
	})
	if err != nil {
		return Position{}, false, err
	}
	if first == len(files) { // no file qualifies
		return Position{}, false, nil
	}
	return r.resolve(ctx, q, binlog.FileStart(files[first].Name))
}

// AfterTornFiles handles a valid start that is followed by a torn file: one in which a crash of MariaDB has left
// half an event. The server cannot stream past that event, so the result is the start of the intact files after it. The
// result is not validated.
func (r Remainder) AfterTornFiles(ctx context.Context, q *client.Session, start Start) (from Position, found bool, err error) {
	if !start.At.MariaDB || start.ByGTID {
		return Position{}, false, nil
	}
	end, err := q.BinlogStatus(ctx)
	if err != nil {
		return Position{}, false, err
	}
	if end.File == start.At.File { // there was no crash, because a restart begins a new file
		return Position{}, false, nil
	}

	intact, err := r.Client.FileAfterTorn(ctx, start.At.Coordinates(), binlog.FileStart(end.File))
	if client.ErrorCode(err) == mysql.ER_MASTER_FATAL_ERROR_READING_BINLOG { // other damage, which a decoder classifies
		return Position{}, false, nil
	}
	if err != nil {
		return Position{}, false, err
	}
	if intact == "" {
		return Position{}, false, nil
	}
	r.Locator = r.Locator.withModeOf(start.At)
	return r.resolve(ctx, q, binlog.FileStart(intact))
}

// findByGTIDs is Find for MySQL's GTIDs. A position's GTID set lists the transactions to skip, and the result skips two
// groups: the purged ones, which are the set of oldest, and the delivered ones that the server has too. If lost is
// A:1-100, and a restored server has only A:1-90, of which A:1-20 are purged, the result is A:1-90.
//
// purged says that lost was rejected because of a purge. Otherwise the server's history has diverged from it.
func (r Remainder) findByGTIDs(ctx context.Context, q *client.Session, lost, oldest Position, end binlog.Coordinates, purged bool) (from Position, found bool, err error) {
	// common has the GTIDs that are both in lost and in the server's gtid_executed.
	common, err := q.QueryValue(ctx, "SELECT "+executedSubsetSQL, lost.GTIDs, lost.GTIDs)
	if err != nil {
		return oldest, false, fmt.Errorf("compare GTIDs: %w", err)
	}
	if !purged {
		if common == "" { // an unrelated server, whose binlog may hold an import of rows that were delivered
			return oldest, false, nil
		}
		// If even the oldest transaction is newer than lost, the server's binlog was reset.
		reset, err := r.startsAfter(ctx, oldest.File, end, lost)
		if err != nil {
			return oldest, reset, err
		}
		if reset { // the server has reused the GTIDs, so the common ones belong to new transactions
			return oldest, true, nil
		}
	}
	from = oldest
	from.GTIDs = unionGTIDs(oldest.GTIDs, strings.ReplaceAll(common, "\n", ""))
	return from, true, nil
}

// findPromotion handles a MariaDB replica that was promoted before it had received every transaction up to lost. By its
// GTIDs alone, such a replica looks like an unrelated server.
//
// Say that lost ends with 0-1-100, and that server 2 had replicated only up to 0-1-90 when it was promoted. Its own
// transactions follow 0-1-90, so the result is the end of that transaction in its binlog.
func (r Remainder) findPromotion(ctx context.Context, q *client.Session, lost Position, files []client.BinlogFile) (from Position, found bool, err error) {
	last, err := mysql.ParseMariadbGTID(lost.LastGTID)
	if lost.LastGTID == "" || err != nil {
		return Position{}, false, nil //nolint:nilerr // nothing identifies a former primary
	}
	if fmt.Sprint(last.ServerID) == q.Server().ID { // this is not another server
		return Position{}, false, nil
	}

	lastSequences, err := binlogState(ctx, q)
	if err != nil {
		return Position{}, false, err
	}
	lastReplicated := *last // becomes the last transaction that this server has from the former primary
	lastReplicated.SequenceNumber = lastSequences[originOf(*last)]
	wasBehind := 0 < lastReplicated.SequenceNumber && lastReplicated.SequenceNumber < last.SequenceNumber
	if !wasBehind {
		return Position{}, false, nil
	}

	start, err := r.findTransaction(ctx, files, lastReplicated)
	if err != nil {
		return Position{}, false, err
	}
	if start.File == "" { // the binlog does not have it
		return Position{}, false, nil
	}
	end, err := r.Client.TransactionEnd(ctx, start, nil)
	if err != nil {
		return Position{}, false, err
	}
	return r.resolve(ctx, q, binlog.Coordinates{File: start.File, Offset: end})
}

// findTransaction returns the start of a MariaDB transaction, or zero if the files do not have it.
func (r Remainder) findTransaction(ctx context.Context, files []client.BinlogFile, want mysql.MariadbGTID) (start binlog.Coordinates, err error) {
	file, err := Validator{r.Client}.fileContaining(ctx, files, want)
	if err != nil {
		return start, err
	}
	if file == "" {
		return start, nil
	}
	err = r.Client.ScanFile(ctx, binlog.FileStart(file), func(e binlog.Event, before binlog.Coordinates) error {
		gtid, _, _, err := binlog.ParseMariaDBGTID(&e)
		if gtid == want {
			start = binlog.Coordinates{File: before.File, Offset: eventStart(&e, before)}
			return client.ErrStopScan
		}
		return err
	}, binlog.EventMariaGTID)
	return start, err
}

// startsAfter reads the first transaction from the start of file on, and reports whether it committed after
// lost.LastCommit. The result is false if lost has no such time, and otherwise true if no transaction precedes end.
func (r Remainder) startsAfter(ctx context.Context, file string, end binlog.Coordinates, lost Position) (bool, error) {
	if lost.LastCommit.IsZero() {
		return false, nil
	}
	later := true
	err := r.Client.Scan(ctx, &client.Scanner{
		At:    binlog.FileStart(file),
		End:   end,
		Wants: binlog.IsGTID,
		OnEvent: func(e binlog.Event, _ binlog.Coordinates) error {
			committed, err := originalCommitTime(e)
			later = committed.After(lost.LastCommit)
			return cmp.Or(err, client.ErrStopScan)
		},
	})
	return later, err
}

// originalCommitTime returns the time in a GTID event that Position.LastCommit stores.
func originalCommitTime(e binlog.Event) (time.Time, error) {
	parse := binlog.ParseGTID
	switch e.Type {
	case binlog.EventMariaGTID:
		return time.Unix(int64(e.Timestamp), 0), nil
	case binlog.EventTaggedGTID:
		parse = binlog.ParseTaggedGTID
	}
	g, err := parse(e.Body)
	return time.UnixMicro(int64(g.OriginalCommitMicros)), err
}
