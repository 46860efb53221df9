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

// compareTopics compares each of another relay's prefixed topics with the topic of the same name without the prefix.
func (v *verifier) compareTopics(ctx context.Context) (report compare.Report, err error) {
	if !v.unbounded() {
		return report, fault.Config(fault.CodeConfig, "Omit those flags, or omit --against.", nil, "--since, --until, --from-id and --to-id select table rows, so they cannot be combined with --against")
	}
	if err := v.CheckIDLocation(); err != nil {
		return report, err
	}
	cmp, err := compare.New(compare.Options{Dir: v.Dir, OnFinding: v.Example, ReportExtra: true, OtherRelay: true})
	if err != nil {
		return report, err
	}
	defer cmp.Close()
	all, err := v.topics.Topics(ctx)
	if err != nil {
		return report, err
	}
	var ours, theirs []string
	for _, t := range all {
		if own, ok := strings.CutPrefix(t, v.Against); ok && own != "" && slices.Contains(all, own) {
			ours, theirs = append(ours, own), append(theirs, t)
		}
	}
	if len(ours) == 0 {
		return report, fault.Config(fault.CodeConfig, "Pass the prefix of the other relay's topics, such as `--against shadow.`, and grant Describe on both sets of topics.", nil,
			"no topic exists both with and without the prefix %q", v.Against)
	}
	first, _, err := v.topics.Extents(ctx, ours, time.Time{})
	if err != nil {
		return report, err
	}
	err = v.topics.Read(ctx, first, func(r *kafkaconn.Record) error {
		v.Count("records of this connector", 0)
		return cmp.AddRecordAsEvent(v.ParseRecord(r))
	})
	if err != nil {
		return report, err
	}
	extents, missing, err := v.topics.Extents(ctx, theirs, time.Time{})
	if err != nil {
		return report, err
	}
	ranges := collect.ExtentsOf(extents)
	for i := range ranges { // use the unprefixed names
		ranges[i].Topic = strings.TrimPrefix(ranges[i].Topic, v.Against)
	}
	cmp.SetExtents(ranges, missing)
	err = v.topics.Read(ctx, extents, func(r *kafkaconn.Record) error {
		v.Count("records of the other relay", 0)
		x := v.ParseRecord(r)
		x.Topic = strings.TrimPrefix(x.Topic, v.Against)
		return cmp.AddRecord(x)
	})
	if err != nil {
		return report, err
	}
	return cmp.Compare(nil)
}
