package partitioner

import (
	"fmt"
	"testing"
)

func TestGrowthUnderTrafficNeedsOneProducerWithTwoCounts(t *testing.T) {
	t.Parallel()
	type run struct {
		by    Producer
		with  Partitioner
		count int32
	}
	first, nextEpoch, unknown := Producer{ID: 1}, Producer{ID: 1, Epoch: 1}, Producer{ID: -1}
	for name, c := range map[string]struct {
		runs                []run
		underTraffic, grown bool
	}{
		"no partitions were added": {[]run{{first, Murmur2, 6}}, false, false},
		"while it was writing":     {[]run{{first, Murmur2, 3}, {first, Murmur2, 6}}, true, true},
		"from one partition":       {[]run{{first, Murmur2, 1}, {first, Murmur2, 6}}, true, true},
		"during a pause":           {[]run{{first, Murmur2, 4}, {nextEpoch, Murmur2, 6}}, false, true},
		"nothing since":            {[]run{{first, Murmur2, 3}}, false, true},
		"unknown producers":        {[]run{{unknown, Murmur2, 3}, {unknown, Murmur2, 6}}, false, true},
		"another partitioner":      {[]run{{first, CRC32, 6}}, false, false},
	} {
		growth, sample := NewGrowth(6), NewSample(6)
		for _, r := range c.runs {
			for i := range 50 {
				key := fmt.Append(nil, "order-", i)
				growth.Add(r.by, Murmur2.Hash(key), r.with.Partition(key, r.count))
				sample.Add(r.by, key, r.with.Partition(key, r.count))
			}
		}
		if got := growth.UnderTraffic(); got != c.underTraffic {
			t.Errorf("%s: under traffic = %t", name, got)
		}
		if grown, underTraffic := sample.Growth(Murmur2); grown != c.grown || underTraffic != c.underTraffic {
			t.Errorf("%s: the sample shows growth = %t, under traffic = %t", name, grown, underTraffic)
		}
	}
}
