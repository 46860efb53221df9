package position

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
)

// Locator asks a server for positions in its binlog: the current end, or the place that an operator has named.
type Locator struct {
	Tables       TableSet
	RequireGTIDs bool // OUTBOXD_MYSQL_POSITION=gtid
	ForceFile    bool // OUTBOXD_MYSQL_POSITION=file
}

// withModeOf returns a Locator whose positions resume as p does, by GTIDs or by file.
func (l Locator) withModeOf(p Position) Locator {
	l.ForceFile = !p.ByGTID
	l.RequireGTIDs = false
	return l
}

// Template returns a position for q's server that has its kind and tables, but no coordinates yet.
func (l Locator) Template(q *client.Session) (Position, error) {
	server := q.Server()
	p := Position{
		MariaDB: server.MariaDB,
		ByGTID:  server.GTIDMode && !l.ForceFile,
		Tables:  l.Tables.Encode(),
		Tenants: Tenants{Patterns: l.Tables.Tenants.Encode()},
		Galera:  galeraNode(q),
	}
	if l.RequireGTIDs && !server.GTIDMode {
		const fix = "Set gtid_mode to ON, or set OUTBOXD_MYSQL_POSITION to file."
		return p, fault.Config(fault.CodeServerSetting, fix, nil,
			"OUTBOXD_MYSQL_POSITION is gtid, but the server's gtid_mode is not ON")
	}
	if !p.HasGTIDs() {
		p.ServerUUID = server.UUID
	}
	return p.On(server), nil
}

// Current returns the position at the end of the binlog. MySQL logs a transaction before it counts as executed, so the
// GTID set may lag behind the offset. Starting from that set repeats only transactions that were not yet visible.
func (l Locator) Current(ctx context.Context, q *client.Session) (Position, error) {
	p, err := l.Template(q)
	if err != nil {
		return p, err
	}
	end, err := q.BinlogStatus(ctx)
	if err != nil {
		return p, err
	}
	p.File = end.File
	p.Offset = end.Offset
	if p.UsesMySQLGTIDs() {
		return p.withCanonicalGTIDs(end.GTIDs)
	}
	return withMariaDBGTIDs(ctx, q, p)
}

// ErrUnrecognized means that Resolve could not parse its argument.
var ErrUnrecognized = errors.New("unrecognized position format")

// Resolve converts an operator's text to a position: an encoded position, "oldest", a MySQL GTID set, or FILE:OFFSET.
func (l Locator) Resolve(ctx context.Context, q *client.Session, text string) (Position, error) {
	if encoded := source.Position(text); encoded.Kind() != "" {
		at, err := Parse(encoded)
		if err != nil {
			return Position{}, errors.Join(ErrUnrecognized, err)
		}
		return at, nil
	}

	template, err := l.Template(q)
	if err != nil {
		return template, err
	}
	switch {
	case text == "oldest":
		return resolveOldest(ctx, q, template)
	case template.UsesMySQLGTIDs():
		return resolveGTIDSet(template, text)
	}
	return resolveCoordinates(ctx, q, template, text)
}

// resolveOldest moves at to the start of the server's oldest binlog file.
func resolveOldest(ctx context.Context, q *client.Session, at Position) (Position, error) {
	files, err := q.BinlogFiles(ctx)
	if err != nil {
		return at, err
	}
	at.File = files[0].Name
	at.Offset = binlog.FirstOffset
	if at.UsesMySQLGTIDs() {
		at.GTIDs, err = q.QueryGTIDs(ctx, "@@global.gtid_purged")
		return at, err
	}
	return requireBoundary(ctx, q, at)
}

// resolveGTIDSet moves at to the MySQL GTID set in text.
func resolveGTIDSet(at Position, text string) (Position, error) {
	at.GTIDs = text
	set, err := at.GTIDSet()
	if err != nil || set.IsEmpty() {
		return at, errors.Join(ErrUnrecognized, err)
	}
	at.GTIDs = set.String()
	return at, nil
}

// resolveCoordinates moves at to the FILE:OFFSET in text.
func resolveCoordinates(ctx context.Context, q *client.Session, at Position, text string) (_ Position, err error) {
	colon := strings.LastIndexByte(text, ':')
	if colon < 1 {
		return at, ErrUnrecognized
	}
	at.File = text[:colon]
	at.Offset, err = strconv.ParseUint(text[colon+1:], 10, 64)
	if err != nil || at.Offset < binlog.FirstOffset {
		return at, errors.Join(ErrUnrecognized, err)
	}
	return requireBoundary(ctx, q, at)
}

// withMariaDBGTIDs adds the GTIDs that MariaDB has at exactly the position's offset. It does nothing for MySQL.
func withMariaDBGTIDs(ctx context.Context, q *client.Session, at Position) (Position, error) {
	if !at.MariaDB {
		return at, nil
	}
	gtids, err := q.GTIDsAt(ctx, at.Coordinates())
	if err != nil {
		return at, err
	}
	return at.withCanonicalGTIDs(gtids)
}

// requireBoundary is withMariaDBGTIDs for an offset that may be wrong: it returns a fault if no transaction ends
// there. It checks nothing on MySQL, where only reading the binlog from that offset can tell.
func requireBoundary(ctx context.Context, q *client.Session, at Position) (Position, error) {
	at, err := withMariaDBGTIDs(ctx, q, at)
	if errors.Is(err, client.ErrInvalidOffset) {
		return at, fault.Config(fault.CodeConfig, "Use the end of a transaction, as listed by SHOW BINLOG EVENTS.", nil,
			"no transaction ends at %s", at.Coordinates())
	}
	return at, err
}

// ErrAnonymous means that a transaction without a GTID follows a position, so that no GTID set can stand for it.
var ErrAnonymous = errors.New("a transaction without a GTID follows the position")

// WithGTIDs converts at, a position that resumes by file and offset, to one that resumes at the same place by GTIDs.
// at must be valid on q's server, and must not refer to an undecided XA transaction.
//
// On MySQL the set is gtid_executed without the transactions that follow at. The end of the binlog is read after
// gtid_executed, so every transaction in that set is either before at or found by the scan.
func WithGTIDs(ctx context.Context, c *client.Client, q *client.Session, at Position) (Position, error) {
	at.ByGTID = true
	if at.MariaDB { // a MariaDB position always has its GTIDs
		return at, nil
	}
	executed, err := q.QueryGTIDs(ctx, "@@global.gtid_executed")
	if err != nil {
		return at, err
	}
	end, err := q.BinlogStatus(ctx)
	if err != nil {
		return at, err
	}
	later, err := gtidsBetween(ctx, c, at.Coordinates(), end.Coordinates)
	if err != nil {
		return at, err
	}
	earlier, err := q.QueryValue(ctx, "SELECT REPLACE(GTID_SUBTRACT(?, ?), CHAR(10), '')", executed, later)
	if err != nil {
		return at, fmt.Errorf("subtract GTIDs: %w", err)
	}
	at.ServerUUID = "" // only a position by file and offset is tied to one server
	return at.withCanonicalGTIDs(earlier)
}

// gtidsBetween returns the set of the transactions in a range of MySQL's binlog.
func gtidsBetween(ctx context.Context, c *client.Client, from, to binlog.Coordinates) (string, error) {
	if !from.Before(to) {
		return "", nil
	}
	set, err := mysql.ParseMysqlGTIDSet("")
	if err != nil {
		return "", err
	}

	addToSet := func(e binlog.Event, start binlog.Coordinates) error {
		if start.Before(from) { // for an offset beyond 4 GiB, a scan begins at the start of the file
			return nil
		}
		parse := binlog.ParseGTID
		switch e.Type {
		case binlog.EventAnonymousGTID:
			return ErrAnonymous
		case binlog.EventTaggedGTID:
			parse = binlog.ParseTaggedGTID
		}
		gtid, err := parse(e.Body)
		if err != nil {
			return err
		}
		return set.Update(gtid.String())
	}
	if err := c.Scan(ctx, &client.Scanner{At: from, End: to, Wants: binlog.IsGTID, OnEvent: addToSet}); err != nil {
		return "", err
	}
	return set.String(), nil
}
