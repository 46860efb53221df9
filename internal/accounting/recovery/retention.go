package recovery

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/sink"
)

type tableTopic struct{ table, topic string }

type oldRow struct {
	id      []byte
	created time.Time // as evidence.Row.Created
}

// noteOldest updates s.oldest for a row that will be published.
func (s *Selector) noteOldest(row *compare.Absence) {
	of := tableTopic{row.Table, row.Topic}
	if known, ok := s.oldest[of]; !row.Created.IsZero() && (!ok || row.Created.Before(known.created)) {
		s.oldest[of] = oldRow{bytes.Clone(row.ID), row.Created}
	}
}

// requireRetention refuses a plan with a record that Kafka would delete on arrival. The engine would reject that too, but
// only once the intent is saved, which holds the connector. It is left to the engine if the time is derived from a column,
// or if the connector is down and its policy gets it going again.
func (c *commandRun) requireRetention(ctx context.Context, g *gap) error {
	if c.diagnosis.cannotRun() && c.cfg.OnReject != "stop" {
		return nil
	}
	isDated := map[string]bool{} // a record's timestamp is then the creation time of its row
	for _, t := range c.Mappings.Tables() {
		mapping, _ := routing.Describe(c.cfg, t) // it has been validated
		isDated[t.String()] = mapping.TimestampColumn != ""
	}
	dated := slices.DeleteFunc(slices.Collect(maps.Keys(g.selector.oldest)), func(of tableTopic) bool { return !isDated[of.table] })
	if len(dated) == 0 {
		return nil
	}
	slices.SortFunc(dated, func(a, b tableTopic) int { return cmp.Or(cmp.Compare(a.topic, b.topic), cmp.Compare(a.table, b.table)) })

	clocks, err := c.CreationClocks(ctx)
	if err != nil {
		return command.DatabaseError(err)
	}
	for _, of := range dated {
		row := g.selector.oldest[of]
		if refusal := c.CheckRetention(ctx, &sink.Message{Topic: of.topic, Timestamp: clocks[of.table].Instant(row.created)}); refusal != nil {
			return fault.New(fault.CodeEventRefused, fault.ExitRefused, nil,
				fmt.Sprintf("event %q of %s cannot be recovered: %s", cmdline.EventID(row.id), of.table, refusal.Detail),
				nothingChanged, rowsAreSafe, refusal.FullAdvice(), fault.Run("Then run:", c.commandWith(c.Choices)))
		}
	}
	return nil
}
