package verify

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/internal/delivery/collect"
	"github.com/outboxd/outboxd/internal/delivery/compare"
)

// compareTopics implements `outboxd verify --against PREFIX`. Another relay, such as Debezium, publishes the same rows
// to topics with that prefix, so shadow.orders is compared with this connector's topic orders. No table is read: this
// connector's records are the expected events.
func (v *verifier) compareTopics(ctx context.Context) (compare.Report, error) {
	if !v.comparesAllRows() {
		return compare.Report{}, fault.Config(fault.CodeConfig, "Omit those flags, or omit --against.", nil,
			"--since, --until, --from-id and --to-id select table rows, so they cannot be combined with --against")
	}
	if err := v.CheckIDLocation(); err != nil {
		return compare.Report{}, err
	}
	comparison, err := compare.New(compare.Options{
		Dir:         v.Dir,
		OnFinding:   v.Example,
		ReportExtra: true,
		OtherRelay:  true,
	})
	if err != nil {
		return compare.Report{}, err
	}
	defer comparison.Close()

	ours, theirs, err := v.pairTopics(ctx)
	if err != nil {
		return compare.Report{}, err
	}
	if err := v.addOurRecords(ctx, ours, comparison); err != nil {
		return compare.Report{}, err
	}
	if err := v.addTheirRecords(ctx, theirs, comparison); err != nil {
		return compare.Report{}, err
	}
	return comparison.Compare(nil) // there are no rows whose delivery status could be looked up
}

// pairTopics returns the topics that exist both without and with the other relay's prefix.
func (v *verifier) pairTopics(ctx context.Context) (ours, theirs []string, _ error) {
	all, err := v.topics.Topics(ctx)
	if err != nil {
		return nil, nil, err
	}
	for _, topic := range all {
		own, prefixed := strings.CutPrefix(topic, v.Against)
		if !prefixed || own == "" {
			continue
		}
		if slices.Contains(all, own) {
			ours = append(ours, own)
			theirs = append(theirs, topic)
		}
	}
	if len(ours) == 0 {
		const fix = "Pass the prefix of the other relay's topics, such as `--against shadow.`, and grant Describe on both sets of topics."
		return nil, nil, fault.Config(fault.CodeConfig, fix, nil,
			"no topic exists both with and without the prefix %q", v.Against)
	}
	return ours, theirs, nil
}

// addOurRecords adds this connector's records as the expected events.
func (v *verifier) addOurRecords(ctx context.Context, topics []string, comparison *compare.Comparison) error {
	extents, _, err := v.topics.Extents(ctx, topics, time.Time{})
	if err != nil {
		return err
	}
	add := func(r *kafkaconn.Record) error {
		v.CountProgress("records of this connector", collect.UnknownTotal)
		return comparison.AddRecordAsEvent(v.ParseRecord(r))
	}
	return v.topics.ReadRetained(ctx, extents, add, func(e kafkaconn.Extent) {
		comparison.ExpireEvents(e.Topic, e.Partition, e.Start)
	})
}

// addTheirRecords adds the other relay's records, under the topic names without the prefix.
func (v *verifier) addTheirRecords(ctx context.Context, topics []string, comparison *compare.Comparison) error {
	extents, missing, err := v.topics.Extents(ctx, topics, time.Time{})
	if err != nil {
		return err
	}
	ranges := collect.ExtentsOf(extents)
	for i := range ranges {
		ranges[i].Topic = strings.TrimPrefix(ranges[i].Topic, v.Against)
	}
	comparison.SetExtents(ranges, missing)

	add := func(r *kafkaconn.Record) error {
		v.CountProgress("records of the other relay", collect.UnknownTotal)
		record := v.ParseRecord(r)
		record.Topic = strings.TrimPrefix(record.Topic, v.Against)
		return comparison.AddRecord(record)
	}
	return v.topics.ReadRetained(ctx, extents, add, func(e kafkaconn.Extent) {
		comparison.ExpireRecords(strings.TrimPrefix(e.Topic, v.Against), e.Partition, e.Start)
	})
}
