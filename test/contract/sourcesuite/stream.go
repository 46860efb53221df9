package sourcesuite

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
)

// ColumnTypes compares the columns of a row in the log, and of the table passed to Validate, with want.
// Formats with a schema need each type in full: sign, precision, scale and nullability.
func ColumnTypes(t *testing.T, backend Backend, columns, insert string, want []source.Column) {
	d := backend(t, columns)
	var described *source.Table
	s := d.New(t, Options{Validate: func(table *source.Table) error { described = table; return nil }})
	at := Begin(t, s, source.StartAuto)
	exec(t, d.SQL, insert)
	if got := Read(t, s, at).Until(1).Rows[0].Table.Columns; !slices.Equal(got, want) {
		t.Errorf("in the log %+v, want %+v", got, want)
	}
	for i, w := range want {
		got := described.Columns[i]
		expect.Equal(t, "described name", got.Name, w.Name)
		expect.Equal(t, "described NotNull of "+w.Name, got.NotNull, w.NotNull)
		expect.Equal(t, "described kind of "+w.Name, got.Kind, w.Kind)
	}
}

// SilentConnection stalls an idle connection. The stream ends with a retryable error,
// and the next one resumes without a gap.
func SilentConnection(t *testing.T, backend Backend, direction faultproxy.Direction) {
	d := backend(t, keyedColumns)
	proxy := Proxy(t, d.Addr)
	s := d.New(t, Options{Addr: proxy.Addr()})
	r := Read(t, s, Begin(t, s, source.StartAuto))
	exec(t, d.SQL, "INSERT INTO outbox (id) VALUES (1)")
	Same(t, "before the stall", IDs(r.Until(1).Rows), []string{"1"})
	at := r.Position

	reporter := r.Stream
	ended := make(chan error, 1)
	go func() { // a stream receives nothing while a batch waits, even one without rows
		var err error
		for err == nil {
			_, err = r.Stream.Next(t.Context())
		}
		ended <- err
	}()
	received := reporter.LastReceived()
	harness.Eventually(t, "a heartbeat", func() bool { return reporter.LastReceived().After(received) })

	proxy.Stall(direction)
	exec(t, d.SQL, "INSERT INTO outbox (id) VALUES (2)")
	harness.Eventually(t, "the stream ends", func() bool { return len(ended) > 0 })
	if err := <-ended; fault.As(err) != nil {
		t.Errorf("the error is not retryable: %v", err)
	}

	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	_ = r.Stream.Close(ctx) // the server cannot respond
	proxy.Heal()
	proxy.Cut() // the old connections
	Same(t, "after the stall", IDs(Read(t, s, at).Until(1).Rows), []string{"2"})
}

// StandbyNoticesSilentServer stalls the connection of an instance that waits for the lease, as when the server's host
// dies. Acquire must return a retryable error, because only a new connection reaches the server that took over.
func StandbyNoticesSilentServer(t *testing.T, backend Backend) {
	d := backend(t, keyedColumns)
	Acquire(t, d.New(t, Options{}))
	proxy := Proxy(t, d.Addr)
	ctx, cancel := context.WithCancel(t.Context()) // without a deadline, which the source could pass to its socket
	defer cancel()
	defer time.AfterFunc(harness.Patience, cancel).Stop()
	_, err := d.New(t, Options{Addr: proxy.Addr()}).Acquire(ctx, func(string) { proxy.Stall(faultproxy.Both) })
	switch {
	case err == nil:
		t.Error("acquired the lease from a silent server")
	case ctx.Err() != nil:
		t.Errorf("Acquire waited until it was canceled: %v", err)
	case fault.As(err) != nil:
		t.Errorf("the error is not retryable: %v", err)
	}
}
