package compare

import (
	"slices"

	"github.com/outboxd/outboxd/internal/evidence"
)

// EachAbsent visits the rows that have no record so far, so that a caller can decide whether to add more records. It
// reports nothing, and may be repeated.
//
// Compaction explains no absence here, because that depends on the key's other records. The Record is then NotSearched.
func (c *Comparison) EachAbsent(visit func(Absence)) error {
	report := c.report
	defer func() {
		c.report, c.joined = report, false
		for _, partitions := range c.extents {
			for i := range partitions {
				partitions[i].absent = 0
			}
		}
	}()

	// What explains an absence is known only once every group has been seen.
	anyAbsent := false
	err := c.join("", func(g *group) error {
		anyAbsent = anyAbsent || slices.ContainsFunc(g.events, func(e expected) bool { return !g.hasRecordOf(&e) })
		return nil
	})
	if err != nil || !anyAbsent {
		return err
	}
	return c.join("", func(g *group) error {
		for i := range g.events {
			if event := &g.events[i]; !g.hasRecordOf(event) {
				visit(c.absenceSoFar(g, event))
			}
		}
		return nil
	})
}

func (g *group) hasRecordOf(e *expected) bool {
	return !e.isRejected() && (slices.ContainsFunc(g.records, e.equals) || slices.ContainsFunc(g.replays, e.equals))
}

func (c *Comparison) absenceSoFar(g *group, e *expected) Absence {
	event := absentEvent{topic: g.topic, id: g.id, expected: *e}
	event.sameIDRecord.sameKey = slices.ContainsFunc(g.records, e.sameKey)
	row := Absence{Row: c.originOf(&e.origin), Topic: c.names[g.topic], Rejected: e.isRejected()}
	var kind Kind
	if row.Record, kind = c.recordOf(&event, false); kind == Compacted {
		row.Record = evidence.NotSearched
	}

	number, partitions := NumberOf(g.id), c.extents[row.Topic]
	row.PrecedesHead = e.columnTime || !slices.ContainsFunc(partitions, func(p extent) bool {
		hasLowerID := number != NoNumber && len(p.leading) > 0 && number < p.leading[0].Number
		return inPartition(e.partitionHash, p.Partition, len(partitions)) && !hasLowerID
	})
	return row
}
