package replconn

import (
	"io"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/outboxd/outboxd/source/postgres/internal/pgoutput"
	"github.com/outboxd/outboxd/source/postgres/internal/wiretest"
)

// BenchmarkParse compares the CPU time per row of this decoder and of pglogrepl's parser.
// The "ratio" metric is pglogrepl's time divided by ours.
//
//	go test -run - -bench Parse ./source/postgres/internal/replconn
func BenchmarkParse(b *testing.B) {
	const perTransaction = 10
	relation := wiretest.Relation(1, "public", "outbox", wiretest.OutboxColumns...)
	begin, commit := wiretest.Begin(1), wiretest.Commit(1, 2)
	row := wiretest.Insert(1, "12345", "customer-77", `{"order": 12345, "amount": 10.50, "note": "`+strings.Repeat("x", 250)+`"}`, `\x00ff`)
	frame := func(m wiretest.Message) []byte { return wiretest.XLogData(1, m)[5:] } // without the protocol header
	frames := [][]byte{frame(begin)}
	for range perTransaction {
		frames = append(frames, frame(row))
	}
	frames = append(frames, frame(commit))

	d := pgoutput.NewDecoder(testConfig(1, nil).Decoder)
	r := &receiver{decoder: d}
	if err := d.Decode(relation, false); err != nil {
		b.Fatal(err)
	}
	ours := func() {
		for _, f := range frames {
			if err := r.handleCopyData(f, false); err != nil {
				b.Fatal(err)
			}
		}
		if d.Full() {
			d.NextBatch()
		}
	}
	theirs := func() {
		for _, f := range frames {
			x, err := pglogrepl.ParseXLogData(f[1:])
			if err != nil {
				b.Fatal(err)
			}
			m, err := pglogrepl.Parse(x.WALData)
			if err != nil {
				b.Fatal(err)
			}
			if i, ok := m.(*pglogrepl.InsertMessage); ok && len(i.Tuple.Columns) != len(wiretest.OutboxColumns) {
				b.Fatal("wrong number of columns")
			}
		}
	}
	var took [2]time.Duration
	b.ReportAllocs()
	for b.Loop() {
		for i, parse := range []func(){ours, theirs} { // alternate, so that both see the same noise
			began := cpuTime()
			for range 100 {
				parse()
			}
			took[i] += cpuTime() - began
		}
	}
	b.StopTimer()
	rows := float64(b.N * 100 * perTransaction)
	b.ReportMetric(float64(took[0].Nanoseconds())/rows, "own-ns/row")
	b.ReportMetric(float64(took[1].Nanoseconds())/rows, "pglogrepl-ns/row")
	b.ReportMetric(float64(took[1])/float64(took[0]), "ratio")
}

// BenchmarkStream measures the path from the socket to a batch, with a sender that never runs dry.
func BenchmarkStream(b *testing.B) {
	ours, theirs := loopbackPair(b, false)
	go func() { _, _ = io.Copy(io.Discard, theirs) }()
	s := streamOver(b, ours)
	m := wiretest.XLogData(1, wiretest.Relation(1, "public", "outbox", wiretest.OutboxColumns...))
	row := wiretest.Insert(1, "12345", "customer-77", `{"note": "`+strings.Repeat("x", 290)+`"}`, `\x00ff`)
	for range 100 {
		m = append(m, wiretest.XLogData(1, wiretest.Begin(0x100))...)
		for range 10 {
			m = append(m, wiretest.XLogData(1, row)...)
		}
		m = append(m, wiretest.XLogData(1, wiretest.Commit(0x100, 0x130))...)
	}
	go func() {
		for err := error(nil); err == nil; {
			_, err = theirs.Write(m)
		}
	}()
	rows := 0
	b.ReportAllocs()
	for b.Loop() {
		for until := rows + 1000; rows < until; {
			batch, err := s.Next(b.Context())
			if err != nil {
				b.Fatal(err)
			}
			rows += len(batch.Rows)
		}
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(rows), "ns/row")
	_ = theirs.Close()
	<-s.ended
}

// cpuTime returns the CPU time of this process, including garbage collection.
func cpuTime() time.Duration {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u) // cannot fail for SELF
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
