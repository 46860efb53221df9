package accounting

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

func TestVerifyLocatesTheRecordsOfAnAggregate(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{e2e.On("postgres"), e2e.On("mysql")}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		p := f.StartActive()
		f.CommitOld("order-4711", 12)
		f.CommitOld("ORDER-4711", 2) // MySQL's collation ignores case
		f.CommitOld("it''s", 1)
		f.Tail.WaitEvents(t, 15)
		p.Stop(t)
		f.Run(0, "replay", "--id", "1", "--yes")

		inKafka := map[string][]string{} // by key
		for _, r := range harness.RecordsAt(t, f.Level, f.Topics...) {
			inKafka[string(r.Key)] = append(inKafka[string(r.Key)], fmt.Sprintf("topic %s, partition %d, offset %d", r.Topic, r.Partition, r.Offset))
		}
		for key, flags := range map[string][]string{
			"order-4711": {"verify", "--aggregate", "order-4711"},
			"it's":       {"verify", "--aggregate", "it's"},
			"ORDER-4711": {"verify", "--where", "id > 12 AND aggregate_id LIKE 'ORDER%' -- a comment", "--aggregate", "ORDER-4711"},
		} {
			var result struct {
				Events []struct {
					Status  string
					Records []struct {
						Topic             string
						Partition, Offset int
					}
				}
			}
			require.NoError(t, "parse the output", json.Unmarshal([]byte(f.Run(0, append(flags, "--json")...)), &result))
			var listed []string
			for _, event := range result.Events {
				expect.Equal(t, key+": status", event.Status, "delivered")
				for _, r := range event.Records {
					listed = append(listed, fmt.Sprintf("topic %s, partition %d, offset %d", r.Topic, r.Partition, r.Offset))
				}
			}
			slices.Sort(listed)
			slices.Sort(inKafka[key])
			expect.Equal(t, key+": records", strings.Join(listed, "\n"), strings.Join(inKafka[key], "\n"))
			text := f.Run(0, flags...)
			for _, place := range inKafka[key] {
				expect.Contains(t, key+": text", text, place)
			}
		}

		expect.Prefix(t, "a condition alone", f.Run(0, "verify", "--where", "id = 2"), "Event 2 is delivered: topic ")
		expect.Contains(t, "an aggregate without rows", f.Run(0, "verify", "--aggregate", "other"), `no selected row belongs to the aggregate "other"`)
		e2e.RequireExit(t, f.RunProcess(2, "verify", "--where", "true) OR (true"), 2, "config_invalid", "condition")
		e2e.RequireExit(t, f.RunProcess(2, "verify", "--aggregate", ""), 2, "config_invalid", "--aggregate is empty")
	})
}
