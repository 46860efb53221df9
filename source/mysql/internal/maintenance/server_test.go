package maintenance

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

const (
	mysql84     = "8.4.3"
	mariaDB114  = "11.4.4-MariaDB"
	mariaDB105  = "10.5.27-MariaDB"
	outboxByKey = "`shop`.`outbox` FORCE INDEX (`PRIMARY`)"
	createdSQL  = "TIMESTAMPDIFF(MICROSECOND, TIMESTAMP '1970-01-01 00:00:00', `created_at`)"
	begin       = "SET wait_timeout = 5, autocommit = 0"
	commit      = "SET autocommit = 1, wait_timeout = 28800, time_zone = '+00:00'"
	checksumSQL = "CRC32(CONCAT_WS(' ', CAST(`id` AS BINARY), " + createdSQL + "))"
)

// noon is the server's time.
var noon = time.Date(2026, time.July, 15, 12, 0, 0, 0, time.UTC)

// server is a scripted conn. It describes the tables of database shop, answers other statements by the rules that a
// test gives it, and records them. It evaluates no SQL, so the tests spell out each statement that guards a change.
// The contract tests run those on real servers.
type server struct {
	t        *testing.T
	version  string
	folds    bool // lower_case_table_names
	readOnly bool
	zone     string // the default time zone
	tables   map[string]*definition
	outbox   *definition
	config   Config

	rules  []*rule
	sent   []string // without the queries that describe a table
	closed bool
}

type definition struct {
	engine       string
	columns      []column
	indexes      []client.Index
	partitioning string
	counter      string // AUTO_INCREMENT
}

// newServer returns a MySQL server that has the table shop.outbox.
func newServer(t *testing.T) *server {
	s := &server{t: t, version: mysql84, zone: "CET", outbox: newDefinition()}
	s.tables = map[string]*definition{"outbox": s.outbox}
	s.config = Config{
		Tables:     inShop("outbox"),
		Columns:    func(*source.Table) (string, string, error) { return "id", "created_at", nil },
		ColumnZone: func(*source.Table) *time.Location { return nil },
	}
	s.on("NOW(6)", rows(row{noon.UnixMicro()}))
	return s
}

func newDefinition() *definition {
	d := &definition{engine: "InnoDB", indexes: []client.Index{unique("PRIMARY", "id")}}
	d.add("id", "bigint").autoIncrement = true
	d.add("created_at", "timestamp").Fraction = 6
	d.add("payload", "varchar")
	d.add("published_at", "datetime")
	return d
}

// add adds a nullable column, or replaces the one with that name.
func (d *definition) add(name, dataType string) *column {
	i := slices.IndexFunc(d.columns, func(c column) bool { return c.Name == name })
	if i < 0 {
		i = len(d.columns)
		d.columns = append(d.columns, column{})
	}
	d.columns[i] = column{ColumnDefinition: binlog.ColumnDefinition{Name: name, DataType: dataType, ColumnType: dataType, Charset: "utf8mb4"}}
	return &d.columns[i]
}

func (d *definition) drop(name string) {
	d.columns = slices.DeleteFunc(d.columns, func(c column) bool { return c.Name == name })
}

func (d *definition) index(indexes ...client.Index) { d.indexes = indexes }

func unique(name string, columns ...string) client.Index {
	return client.Index{Name: name, Columns: columns, Unique: true, WholeColumns: true}
}

func nonUnique(name string, columns ...string) client.Index {
	return client.Index{Name: name, Columns: columns, WholeColumns: true}
}

func inShop(names ...string) (tables []sqltext.TableName) {
	for _, name := range names {
		tables = append(tables, sqltext.TableName{Schema: "shop", Name: name})
	}
	return tables
}

// table opens a session, forgets its set-up, and returns shop.outbox.
func (s *server) table() *maintained {
	s.t.Helper()
	m, err := open(s.t.Context(), s, s, s.config)
	if err != nil {
		s.t.Fatalf("open: %v", err)
	}
	s.sent = nil
	return m.Tables()[0].(*maintained)
}

type row []any // nil is NULL

type reply struct {
	rows     []row
	affected uint64
	err      error
	before   func() // runs when the statement arrives
}

func rows(rows ...row) reply { return reply{rows: rows} }

func refusal(code uint16) reply { return reply{err: mysql.NewError(code, "scripted")} }

var (
	errBroken = errors.New("the connection is broken")
	broken    = reply{err: errBroken}
)

type rule struct {
	text    string
	replies []reply
}

// on gives the replies to the statements that contain text, in turn. The last one is repeated. A later rule overrides
// an earlier one, and a statement without a rule succeeds with no rows.
func (s *server) on(text string, replies ...reply) { s.rules = append(s.rules, &rule{text, replies}) }

func (s *server) scripted(statement string) (reply, bool) {
	for _, rule := range slices.Backward(s.rules) {
		if strings.Contains(statement, rule.text) {
			r := rule.replies[0]
			if len(rule.replies) > 1 {
				rule.replies = rule.replies[1:]
			}
			return r, true
		}
	}
	return reply{}, false
}

func (s *server) answer(ctx context.Context, statement string, args ...any) reply {
	if s.closed {
		return broken
	}
	if ctx.Err() != nil {
		return reply{err: ctx.Err()}
	}
	for _, arg := range args {
		statement = strings.Replace(statement, "?", fmt.Sprintf("'%v'", arg), 1)
	}
	statement = strings.Join(strings.Fields(statement), " ")

	r, described := s.describe(statement, args)
	if !described {
		s.sent = append(s.sent, statement)
	}
	if scripted, ok := s.scripted(statement); ok {
		r = scripted
	}
	if r.before != nil {
		r.before()
	}
	return r
}

func (s *server) describe(statement string, args []any) (r reply, ok bool) {
	switch {
	case strings.Contains(statement, "@@version"):
		return rows(row{s.version, bit(s.folds), "janitor@%", s.zone}), true
	case strings.Contains(statement, "SUBPARTITION_EXPRESSION"):
		return rows(row{s.tables[args[1].(string)].partitioning}), true
	case strings.Contains(statement, "information_schema.COLUMNS"):
		for _, c := range s.tables[args[1].(string)].columns {
			extra := ""
			if c.autoIncrement {
				extra = "auto_increment"
			}
			if c.setOnUpdate {
				extra = "on update current_timestamp"
			}
			r.rows = append(r.rows, row{bit(c.hasDefault), bit(c.generated), extra})
		}
		return r, true
	}
	return reply{}, false
}

func bit(b bool) int {
	if b {
		return 1
	}
	return 0
}

func (s *server) Query(ctx context.Context, statement string, args ...any) (client.Result, error) {
	r := s.answer(ctx, statement, args...)
	if r.err != nil {
		return client.Result{}, client.Explain(r.err)
	}
	set := new(mysql.Resultset)
	for _, row := range r.rows {
		set.Fields = make([]*mysql.Field, len(row))
		values := make([]mysql.FieldValue, len(row))
		for i, v := range row {
			values[i] = mysql.NewFieldValue(mysql.FieldValueTypeString, 0, fmt.Append(nil, v))
		}
		set.Values = append(set.Values, values)
	}
	return client.Result{Result: &mysql.Result{AffectedRows: r.affected, Resultset: set}}, nil
}

func (s *server) QueryValue(ctx context.Context, statement string, args ...any) (string, error) {
	r, err := s.Query(ctx, statement, args...)
	if err != nil {
		return "", err
	}
	return r.Text(0, 0), nil
}

// QueryRows overwrites each row after the call, because a session reuses its buffer.
func (s *server) QueryRows(ctx context.Context, query string, handle client.RowHandler) error {
	r := s.answer(ctx, query)
	for _, row := range r.rows {
		values := make([][]byte, len(row))
		for i, v := range row {
			if v != nil {
				values[i] = fmt.Append(nil, v)
			}
		}
		if err := handle(nil, values); err != nil {
			return err
		}
		for _, v := range values {
			clear(v)
		}
	}
	return r.err
}

// failure returns the error of a rule for one of the methods below, such as "Indexes outbox".
func (s *server) failure(call string) error {
	r, _ := s.scripted(call)
	return r.err
}

func (s *server) IsReadOnly(context.Context) (bool, error) {
	return s.readOnly, s.failure("IsReadOnly")
}

func (s *server) TableProperty(_ context.Context, t sqltext.TableName, property string) (string, error) {
	d, err := s.tables[t.Name], s.failure("TableProperty "+t.Name)
	switch {
	case d == nil || err != nil:
		return "", err
	case strings.Contains(property, "ENGINE"):
		return d.engine, nil
	}
	return d.counter, nil
}

func (s *server) Columns(_ context.Context, t sqltext.TableName) (columns []binlog.ColumnDefinition, _ error) {
	d := s.tables[t.Name]
	if d == nil {
		return nil, fault.Config(fault.CodeTableMissing, "create it", nil, "table %s does not exist", t)
	}
	for _, c := range d.columns {
		columns = append(columns, c.ColumnDefinition)
	}
	return columns, s.failure("Columns " + t.Name)
}

func (s *server) Indexes(_ context.Context, t sqltext.TableName) ([]client.Index, error) {
	return s.tables[t.Name].indexes, s.failure("Indexes " + t.Name)
}

func (s *server) Disconnect() { s.closed = true }

func (s *server) Close() error {
	s.closed = true
	return nil
}

// sentWith returns the statements that contain text.
func (s *server) sentWith(text string) []string {
	return slices.DeleteFunc(slices.Clone(s.sent), func(sent string) bool { return !strings.Contains(sent, text) })
}

// wantSent checks all statements and their order.
func (s *server) wantSent(want ...string) {
	s.t.Helper()
	s.wantSentWith("", want...)
}

// wantSentWith checks the statements that contain text. Without want, there must be none.
func (s *server) wantSentWith(text string, want ...string) {
	s.t.Helper()
	if got := s.sentWith(text); !slices.Equal(got, want) {
		s.t.Errorf("the statements that contain %q are\n\t%s\nwant\n\t%s", text, strings.Join(got, "\n\t"), strings.Join(want, "\n\t"))
	}
}

// wantReleased checks that the session ended its work with the statement release, and is idle and usable.
func (s *server) wantReleased(release string) {
	s.t.Helper()
	last := s.sent[max(0, len(s.sent)-2):]
	if want := []string{release, commit}; !slices.Equal(last, want) {
		s.t.Errorf("the last statements are %q, want %q", last, want)
	}
	if s.closed {
		s.t.Error("the connection was closed")
	}
}

func wantError(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("the error is %v, want %v", err, want)
	}
}

// wantFault checks a fault's code, and that its message or its fix contains each text.
func wantFault(t *testing.T, err error, code string, texts ...string) {
	t.Helper()
	f := fault.As(err)
	if f == nil || f.Code != code {
		t.Fatalf("the error is %v, want a fault with code %s", err, code)
	}
	for _, text := range texts {
		if !strings.Contains(f.Summary()+"\n"+f.Fix.String(), text) {
			t.Errorf("the fault says %q with the fix %q, want %q in it", f.Summary(), f.Fix, text)
		}
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("unexpected error: %v", err)
	}
}
