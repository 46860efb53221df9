package wiretest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/outboxd/outboxd/internal/base/require"
)

// Server is a backend that records statements and answers them by rules. It evaluates no SQL: a rule applies to the
// statements that contain its text, and the newest such rule wins. A statement without a rule fails the test.
//
// Rules see a statement with its arguments filled in, and with each run of white space reduced to one space.
type Server struct {
	Version string // server_version; set it before connecting

	t        testing.TB
	sessions sync.WaitGroup

	mu         sync.Mutex
	rules      []rule
	statements []string
	failIn     int // counts down to the statement that FailNth has chosen
}

type rule struct {
	part   string
	answer func(statement string) ([]Row, error)
}

// Row is a row of a result. Its values are sent as fmt.Sprint prints them, except for booleans and nil.
type Row []any

// Rows returns a Row for each struct, with the fields that pgx.RowToStructByPos would scan.
func Rows[T any](structs ...T) []Row {
	rows := make([]Row, len(structs))
	for i, s := range structs {
		for field, value := range reflect.ValueOf(s).Fields() {
			if field.IsExported() && field.Tag.Get("db") != "-" {
				rows[i] = append(rows[i], value.Interface())
			}
		}
	}
	return rows
}

// Error returns a server error, for a rule to answer with.
func Error(sqlstate, message string) error { return &pgconn.PgError{Code: sqlstate, Message: message} }

// PID is the process ID of every session.
const PID = 4242

// NewServer returns a Server without rules. The test must close the connections that it makes through URL.
func NewServer(t testing.TB) *Server {
	s := &Server{Version: "17.5", t: t}
	t.Cleanup(s.sessions.Wait)
	return s
}

// Handle adds a rule for the statements that contain part. Calls of answer do not overlap, and must not use s.
func (s *Server) Handle(part string, answer func(statement string) ([]Row, error)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.rules = append(s.rules, rule{part, answer})
}

// Answer adds a rule that always returns rows.
func (s *Server) Answer(part string, rows ...Row) {
	s.Handle(part, func(string) ([]Row, error) { return rows, nil })
}

// Fail adds a rule that always returns an error.
func (s *Server) Fail(part, sqlstate, message string) {
	s.Handle(part, func(string) ([]Row, error) { return nil, Error(sqlstate, message) })
}

// InjectedFailure is the message of the error that FailNth causes.
const InjectedFailure = "injected failure"

// FailNth makes the nth statement from now fail, whatever the rules say. The next statement is number 1.
func (s *Server) FailNth(n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failIn = n
}

// TakeStatements returns the statements that were received since the last call.
func (s *Server) TakeStatements() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	taken := s.statements
	s.statements = nil
	return taken
}

// urlFormat selects the simple protocol, in which the server need not know the types of arguments and results.
const urlFormat = "postgres://outboxd@%s/shop?sslmode=disable&default_query_exec_mode=simple_protocol"

// Connect returns a connection over a pipe, which also works in a synctest bubble. It is closed when the test ends.
func (s *Server) Connect() *pgx.Conn {
	s.t.Helper()
	cfg, err := pgx.ParseConfig(fmt.Sprintf(urlFormat, "127.0.0.1:1"))
	require.NoError(s.t, "parse the URL", err)
	cfg.DialFunc = func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		s.sessions.Go(func() { s.serve(server) })
		return client, nil
	}
	conn, err := pgx.ConnectConfig(s.t.Context(), cfg)
	require.NoError(s.t, "connect", err)
	s.t.Cleanup(func() { _ = conn.Close(context.Background()) })
	return conn
}

// URL listens on a loopback port until the test ends, for code that dials by itself.
func (s *Server) URL() string {
	s.t.Helper()
	listener, err := new(net.ListenConfig).Listen(s.t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(s.t, "listen", err)
	s.t.Cleanup(func() { listener.Close() })
	s.sessions.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			s.sessions.Go(func() { s.serve(conn) })
		}
	})
	return fmt.Sprintf(urlFormat, listener.Addr())
}

// serve runs a session until the client ends it.
func (s *Server) serve(conn net.Conn) {
	defer conn.Close()
	backend := pgproto3.NewBackend(conn, conn)
	if _, err := backend.ReceiveStartupMessage(); err != nil {
		return
	}
	backend.Send(&pgproto3.AuthenticationOk{})
	backend.Send(&pgproto3.BackendKeyData{ProcessID: PID, SecretKey: make([]byte, 4)})
	backend.Send(&pgproto3.ParameterStatus{Name: "server_version", Value: s.Version})
	backend.Send(&pgproto3.ParameterStatus{Name: "client_encoding", Value: "UTF8"})
	backend.Send(&pgproto3.ParameterStatus{Name: "standard_conforming_strings", Value: "on"})

	for {
		backend.Send(&pgproto3.ReadyForQuery{TxStatus: 'I'})
		if backend.Flush() != nil {
			return
		}
		query, ok := receiveQuery(backend)
		if !ok {
			return
		}
		if query == "" || strings.Contains(query, "outboxd_pooler_probe") { // the client's probe needs no rule
			continue
		}
		for _, statement := range splitStatements(query) {
			rows, err := s.answer(statement)
			if pg, failed := errors.AsType[*pgconn.PgError](err); failed {
				backend.Send(&pgproto3.ErrorResponse{Severity: "ERROR", Code: pg.Code, Message: pg.Message})
				break
			}
			sendRows(backend, rows)
		}
	}
}

// receiveQuery returns the text of the next query. Of the extended protocol, it knows only a statement without
// arguments that is parsed and run in one round trip, and Close.
func receiveQuery(backend *pgproto3.Backend) (query string, ok bool) {
	for {
		message, err := backend.Receive()
		if err != nil {
			return "", false
		}
		switch m := message.(type) {
		case *pgproto3.Query:
			return m.String, true
		case *pgproto3.Parse:
			query = m.Query
			backend.Send(&pgproto3.ParseComplete{})
		case *pgproto3.Bind:
			backend.Send(&pgproto3.BindComplete{})
		case *pgproto3.Close:
			backend.Send(&pgproto3.CloseComplete{})
		case *pgproto3.Sync:
			return query, true
		case *pgproto3.Terminate:
			return "", false
		}
	}
}

// splitStatements splits a query at every "; ", so no literal or comment may contain that.
func splitStatements(query string) []string {
	return strings.Split(strings.Join(strings.Fields(query), " "), "; ")
}

func (s *Server) answer(statement string) ([]Row, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.statements = append(s.statements, statement)
	s.failIn--
	if s.failIn == 0 {
		return nil, Error("XX000", InjectedFailure)
	}
	for _, r := range slices.Backward(s.rules) {
		if strings.Contains(statement, r.part) {
			return r.answer(statement)
		}
	}
	s.t.Errorf("unexpected statement: %s", statement)
	return nil, Error("XX000", "unexpected statement")
}

// sendRows leaves the columns' types unknown, so that pgx parses each value as the type that it is scanned into.
func sendRows(backend *pgproto3.Backend, rows []Row) {
	description := &pgproto3.RowDescription{}
	if len(rows) > 0 {
		description.Fields = make([]pgproto3.FieldDescription, len(rows[0]))
	}
	backend.Send(description)
	for _, row := range rows {
		values := make([][]byte, len(row))
		for i, value := range row {
			switch value {
			case nil:
			case true:
				values[i] = []byte("t")
			case false:
				values[i] = []byte("f")
			default:
				values[i] = fmt.Append([]byte{}, value)
			}
		}
		backend.Send(&pgproto3.DataRow{Values: values})
	}
	backend.Send(&pgproto3.CommandComplete{CommandTag: fmt.Appendf(nil, "SELECT %d", len(rows))})
}
