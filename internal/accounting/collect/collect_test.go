package collect

import (
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// Rows match their records in every format, even with a binary id and a renamed position header.
// The two records are swapped, and that must be the only finding.
func TestVerifyMatchesEveryRecordFormat(t *testing.T) {
	t.Parallel()
	for _, settings := range []string{
		"HEADER_FORMAT=raw", "HEADER_FORMAT=connect", "HEADER_FORMAT=connect-json", "HEADER_FORMAT=connect-json-schema",
		"PAYLOAD_FORMAT=envelope HEADERS=position:pos", "PAYLOAD_FORMAT=cloudevents HEADERS=position:pos", "PAYLOAD_FORMAT=cloudevents-json HEADERS=position:pos",
	} {
		t.Run(settings, func(t *testing.T) {
			t.Parallel()
			env := []string{"OUTBOXD_HEADERS=id,position:pos"}
			for s := range strings.FieldsSeq(settings) {
				env = append(env, "OUTBOXD_"+s)
			}
			c := configtest.Load(t, env...)
			v, err := New(c, nil, "", nil)
			if err != nil {
				t.Fatal(err)
			}
			router, err := routing.NewRouter(c)
			if err != nil {
				t.Fatal(err)
			}
			cmp, err := compare.New(compare.Options{Dir: t.TempDir()})
			if err != nil {
				t.Fatal(err)
			}
			defer cmp.Close()
			table := &source.Table{Schema: "public", Name: "outbox", Columns: []source.Column{
				{Name: "id", Type: "bytea", Kind: source.Bytes}, {Name: "aggregate_type", Type: "text"}, {Name: "aggregate_id", Type: "text"}, {Name: "payload", Type: "jsonb", Kind: source.JSON},
			}}
			var records []kafkaconn.Record
			for n, id := range []string{"\x01\xff", "\"\x02"} {
				row := source.Row{Table: table, Tx: &source.Tx{ID: "0/10", CommitAt: time.Unix(1700000000, 0)}, Index: uint32(n)}
				for _, text := range []string{id, "order", "7", `{"id":1}`} {
					row.Values = append(row.Values, source.Value{State: source.Present, Data: []byte(text)})
				}
				messages, err := router.Route([]source.Row{row}, nil)
				if err != nil {
					t.Fatal(err)
				}
				m := messages[0]
				r := kafkaconn.Record{Topic: m.Topic, Offset: int64(1 - n), Timestamp: m.Timestamp, Key: m.Key, Value: m.Value}
				r.Headers = append(r.Headers, m.Headers...)
				records = append(records, r)
				e, err := v.CollectRow(&database.Listed{Row: row})
				if err != nil {
					t.Fatal(err)
				}
				if err := cmp.AddEvent(&e); err != nil {
					t.Fatal(err)
				}
			}
			for i := range records {
				if err := cmp.AddRecord(v.ParseRecord(&records[i])); err != nil {
					t.Fatal(err)
				}
			}
			report, err := cmp.Compare(nothingKnown{})
			if err != nil {
				t.Fatal(err)
			}
			if report.Matched != 2 {
				t.Errorf("matched %d events, want 2", report.Matched)
			}
			if want := (map[compare.Kind]int64{compare.OutOfOrder: 1}); !maps.Equal(report.Counts, want) {
				t.Errorf("counts = %v, want %v", report.Counts, want)
			}
			if got := report.Order["position"]; got != 1 {
				t.Errorf("%d aggregates were ordered by position, want 1", got)
			}
		})
	}
}

type nothingKnown struct{}

func (nothingKnown) Found(evidence.Row)                                    {}
func (nothingKnown) WasPassedOver(evidence.Row) bool                       { return false }
func (nothingKnown) Absent(evidence.Row, evidence.Record) evidence.Verdict { return evidence.Verdict{} }
