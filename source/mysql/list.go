package mysql

import (
	"context"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/snapshot"
	"github.com/outboxd/outboxd/source"
)

// What is handed over at once.
const (
	listRows  = 1000
	listBytes = 1 << 20
)

// List implements source.Lister. All tables are read in one view.
func (s *Source) List(ctx context.Context, what source.Listing, handle func([]source.Listed) error) error {
	q, err := s.Connect(ctx)
	if err != nil {
		return err
	}
	s.server, err = s.ask(ctx, q)
	q.Disconnect()
	if err != nil {
		return err
	}
	v, err := s.newView(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = v.Close() }()
	for _, t := range s.cfg.Tables {
		if err := s.list(ctx, v.Session, t, what, handle); err != nil {
			return err
		}
	}
	return nil
}

func (s *Source) list(ctx context.Context, q *Session, t TableName, what source.Listing, handle func([]source.Listed) error) error {
	columns, err := describe(ctx, q, t)
	if err != nil {
		return err
	}
	if len(columns) == 0 {
		return fault.Config(fault.CodeTableMissing, "create the table, correct OUTBOXD_TABLES, or grant SELECT on it", nil, "table %s does not exist, or the account may not read it", t)
	}
	l := lister{table: s.server.SourceTable(s.server.BinlogName(t), columns), take: handle}
	id, made, err := what.Columns(l.table)
	if err != nil {
		return err
	}
	made = createdColumn(columns, made)
	at := "NULL"
	if made != "" {
		at = fmt.Sprintf("CAST(TIMESTAMPDIFF(MICROSECOND, TIMESTAMP '1970-01-01 00:00:00', %s) AS CHAR)", QuoteName(made))
	}
	where, err := listCondition(what, id, made, t)
	if err != nil {
		return err
	}
	list := make([]string, len(columns))
	for i, c := range columns {
		list[i] = c.selected()
	}
	query := fmt.Sprintf("SELECT %s, %s FROM %s%s", strings.Join(list, ", "), at, t, where)
	err = q.QueryRows(ctx, query, func(_ []ResultColumn, row [][]byte) error { return l.row(row) })
	if err != nil {
		return s.explainList(t, err)
	}
	return l.flush()
}

func (s *Source) explainList(t TableName, err error) error {
	err = s.explain(err)
	if code := ErrorCode(err); code == 1142 || code == 1143 {
		return fault.Config(fault.CodeGrantMissing, fmt.Sprintf("GRANT SELECT ON %s TO %s", t, s.server.quotedAccount()), ServerCause(err), "the account may not read %s", t)
	}
	return fmt.Errorf("read the rows of %s: %w", t, err)
}

var (
	plainNumber = regexp.MustCompile(`^-?[0-9]+$`)
	hexBytes    = regexp.MustCompile(`^0x([0-9a-fA-F]{2})+$`)
)

// listCondition is the condition on the rows. The session's time zone is UTC.
func listCondition(what source.Listing, id, made string, t TableName) (string, error) {
	if made == "" && (!what.Since.IsZero() || !what.Until.IsZero()) {
		return "", fault.Config(fault.CodeConfig, "leave --since and --until out; or bound the rows with --from-id and --to-id, where ids rise; or name the column in OUTBOXD_COLUMN_TIMESTAMP", nil,
			"table %s has no column that tells when a row was made", t)
	}
	var all []string
	bound := func(column, operator, value string) {
		switch {
		case value == "":
			return
		case !plainNumber.MatchString(value) && !hexBytes.MatchString(value):
			value = QuoteString([]byte(value))
		}
		all = append(all, QuoteName(column)+" "+operator+" "+value)
	}
	text := func(t time.Time) string {
		if t.IsZero() {
			return ""
		}
		return t.UTC().Format("2006-01-02 15:04:05.999999")
	}
	bound(made, ">=", text(what.Since))
	bound(made, "<", text(what.Until))
	bound(id, ">=", what.FromID)
	bound(id, "<=", what.ToID)
	if len(all) == 0 {
		return "", nil
	}
	return " WHERE " + strings.Join(all, " AND "), nil
}

// createdColumn is the column asked for, as far as it holds a time, or the one of the usual name; or "".
func createdColumn(columns []ColumnDefinition, asked string) string {
	var times []string
	for _, c := range columns {
		if c.IsTimestamp() {
			times = append(times, c.name)
			if c.name == asked {
				return asked
			}
		}
	}
	if i := snapshot.Creation(times); i >= 0 {
		return times[i]
	}
	return ""
}

// lister makes rows of one table's result.
type lister struct {
	table *source.Table
	take  func([]source.Listed) error
	rows  []source.Listed
	bytes int
}

func (l *lister) row(columns [][]byte) error {
	n := len(l.table.Columns)
	values := make([]source.Value, n)
	for i, v := range columns[:n] {
		if v == nil {
			values[i].State = source.Null
			continue
		}
		l.bytes += len(v)
		values[i] = source.Value{Data: append(make([]byte, 0, len(v)), v...), State: source.Present}
	}
	tx := &source.Tx{}
	if at := columns[n]; at != nil {
		us, err := strconv.ParseInt(string(at), 10, 64)
		if err != nil {
			return fmt.Errorf("table %s: read a row's time: %w", l.table, err)
		}
		tx.CommitAt = time.UnixMicro(us).UTC()
	}
	l.rows = append(l.rows, source.Listed{Row: source.Row{Table: l.table, Tx: tx, Values: values}, Made: tx.CommitAt})
	if len(l.rows) < listRows && l.bytes < listBytes {
		return nil
	}
	return l.flush()
}

func (l *lister) flush() error {
	rows := l.rows
	l.rows, l.bytes = nil, 0
	if len(rows) == 0 {
		return nil
	}
	return l.take(rows)
}

// Mark implements source.Lister. Without GTIDs it asks for a right that only a replica has, and gives none without it.
func (s *Source) Mark(ctx context.Context) (string, error) {
	q, err := s.Connect(ctx)
	if err != nil {
		return "", err
	}
	defer q.Disconnect()
	if s.server, err = s.ask(ctx, q); err != nil {
		return "", err
	}
	end, err := s.BinlogStatus(ctx, q)
	if fault.Is(err, fault.CodeGrantMissing) && !s.server.MariaDB && s.server.GTIDMode {
		end.GTIDs, err = q.QueryValue(ctx, "SELECT @@global.gtid_executed")
	}
	if err != nil {
		return "", err
	}
	mark := Position{MariaDB: s.server.MariaDB, ByGTID: s.server.GTIDMode, ServerUUID: s.server.UUID, File: end.file, Offset: end.Offset, GTIDs: stripNewlines(end.GTIDs)}
	return string(mark.Encode()), nil
}

// Passed implements source.Lister.
func (s *Source) Passed(at source.Position, mark string) (bool, error) {
	if _, joining := snapshot.PairOf(at); joining {
		return false, nil
	}
	p, err := Parse(at)
	if err != nil || p.snapshot != nil {
		return false, err
	}
	end, err := Parse(source.Position(mark))
	if err != nil || end.MariaDB != p.MariaDB {
		return false, err
	}
	have, _ := p.GTIDSet() // parsePlace has validated both
	want, _ := end.GTIDSet()
	if !p.MariaDB && p.ByGTID && end.ByGTID {
		return have.Contain(want), nil
	}
	if p.MariaDB && !have.Contain(want) { // after a failover the file may be the former primary's
		return false, nil
	}
	return end.File != "" && !(Coordinates__b{p.File, p.Offset}).Before(Coordinates__b{end.File, end.Offset}), nil
}
