package sourcesuite

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
)

// Acquire holds the lease until the test ends.
func Acquire(t testing.TB, s database.Database) database.Lease {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
	defer cancel()
	lease, err := s.Acquire(ctx, nil)
	if err != nil {
		t.Fatalf("acquire: %v", err)
	}
	t.Cleanup(func() { _ = lease.Release(context.Background()) })
	return lease
}

// TryBegin acquires the lease and creates the first position.
func TryBegin(t testing.TB, s database.Database, mode source.Start) (source.Position, error) {
	t.Helper()
	Acquire(t, s)
	ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
	defer cancel()
	return s.Begin(ctx, database.First{Mode: mode})
}

// Begin is TryBegin for a start that must succeed.
func Begin(t testing.TB, s database.Database, mode source.Start) source.Position {
	t.Helper()
	at, err := TryBegin(t, s, mode)
	if err != nil {
		t.Fatalf("begin: %v", err)
	}
	return at
}

// Open opens a stream that is closed when the test ends. It retries while Postgres
// has not released the slot of the previous stream.
func Open(t testing.TB, s database.Database, at source.Position) (stream database.Stream) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
	defer cancel()
	harness.Eventually(t, "the slot is free", func() bool {
		var err error
		stream, err = s.Open(ctx, at)
		if err != nil && !strings.Contains(err.Error(), "waiting for it") {
			t.Fatalf("open at %s: %v", at, err)
		}
		return err == nil
	})
	t.Cleanup(func() { _ = stream.Close(context.Background()) })
	return stream
}

// Reader collects the rows of a stream.
type Reader struct {
	Stream   database.Stream
	Rows     []source.Row
	Position source.Position // the last one read
	t        testing.TB
	caughtUp bool
}

// Read opens a stream and returns a Reader for it.
func Read(t testing.TB, s database.Database, at source.Position) *Reader {
	t.Helper()
	return &Reader{Stream: Open(t, s, at), Position: at, t: t}
}

func (r *Reader) next(ctx context.Context) (source.Batch, error) {
	b, err := r.Stream.Next(ctx)
	if err != nil {
		return b, err
	}
	r.Rows = append(r.Rows, b.Rows...)
	r.caughtUp = b.CaughtUp
	if b.Position != "" {
		r.Position = b.Position
	}
	return b, nil
}

// readUntil reads batches until done reports true, and returns the last one.
func (r *Reader) readUntil(done func() bool) (b source.Batch) {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), harness.Patience)
	defer cancel()
	for !done() {
		var err error
		b, err = r.next(ctx)
		if err != nil {
			r.t.Fatalf("after %d rows: %v", len(r.Rows), err)
		}
	}
	return b
}

// Next reads up to the next batch that has rows, and returns it.
func (r *Reader) Next() source.Batch {
	r.t.Helper()
	before := len(r.Rows)
	return r.readUntil(func() bool { return len(r.Rows) > before })
}

// TryNext is like Next, but returns the error that ends the stream.
func (r *Reader) TryNext() (source.Batch, error) {
	ctx, cancel := context.WithTimeout(r.t.Context(), harness.Patience)
	defer cancel()
	for {
		b, err := r.next(ctx)
		if err != nil || len(b.Rows) > 0 {
			return b, err
		}
	}
}

// Until reads until there are at least n rows.
func (r *Reader) Until(n int) *Reader {
	r.t.Helper()
	r.readUntil(func() bool { return len(r.Rows) >= n })
	return r
}

// CaughtUp reads to the end of the log.
func (r *Reader) CaughtUp() *Reader {
	r.t.Helper()
	r.readUntil(func() bool { return r.caughtUp })
	return r
}

// UntilError reads until the stream ends, and returns its error.
func (r *Reader) UntilError() error {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), harness.Patience)
	defer cancel()
	for {
		_, err := r.next(ctx)
		if ctx.Err() != nil {
			r.t.Fatalf("the stream is still open after %d rows", len(r.Rows))
		}
		if err != nil {
			return err
		}
	}
}

// Close closes the stream and returns the last position.
func (r *Reader) Close() source.Position {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), harness.Patience)
	defer cancel()
	if err := r.Stream.Close(ctx); err != nil {
		r.t.Errorf("close: %v", err)
	}
	return r.Position
}

// Follow reads and confirms n rows, reopening the stream on database.ErrReopen as the pipeline does. It returns
// their ids by table, and the last position. afterBatch, if not nil, is called with the number of rows read so far.
func Follow(
	t testing.TB,
	s database.Database,
	at source.Position,
	n int,
	afterBatch func(read int),
) (map[string][]string, source.Position) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
	defer cancel()
	r := Read(t, s, at)
	for len(r.Rows) < n {
		b, err := r.next(ctx)
		if errors.Is(err, database.ErrReopen) {
			r.Stream = Open(t, s, r.Close())
			continue
		}
		if err != nil {
			t.Fatalf("after %d of %d rows: %v", len(r.Rows), n, err)
		}
		if b.Position != "" {
			r.Stream.Confirm(b.Position)
		}
		if afterBatch != nil {
			afterBatch(len(r.Rows))
		}
	}

	byTable := map[string][]string{}
	for i, id := range IDs(r.Rows) {
		name := r.Rows[i].Table.Name
		byTable[name] = append(byTable[name], id)
	}
	return byTable, r.Close()
}

// IDs returns the id column of each row.
func IDs(rows []source.Row) []string {
	ids := make([]string, len(rows))
	for i, r := range rows {
		ids[i] = string(r.Values[r.Table.Column("id")].Data)
	}
	return ids
}

// Numbers returns the numbers from first to last as text.
func Numbers(first, last int) []string {
	var numbers []string
	for i := first; i <= last; i++ {
		numbers = append(numbers, strconv.Itoa(i))
	}
	return numbers
}

// Proxy starts a fault proxy to addr that is closed when the test ends.
func Proxy(t testing.TB, addr string) *faultproxy.Proxy {
	t.Helper()
	// Some tests close the proxy early. The kernel could then give a port of its own choice to another test's server.
	proxy, err := faultproxy.Listen(harness.FreeAddr(t), addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(proxy.Close)
	return proxy
}

// Concurrently runs the subtests, limit at a time, and returns when all have ended. Unlike t.Parallel it does not
// count against -parallel, and an exclusive server of t is not held while the subtests wait for their turn.
func Concurrently(t *testing.T, limit int, subtests map[string]func(*testing.T)) {
	var wg sync.WaitGroup
	running := make(chan struct{}, limit)
	for name, test := range subtests {
		running <- struct{}{}
		wg.Go(func() {
			defer func() { <-running }()
			t.Run(name, test)
		})
	}
	wg.Wait()
}
