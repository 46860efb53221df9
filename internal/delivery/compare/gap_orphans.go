package compare

import (
	"time"

	"github.com/outboxd/outboxd/internal/delivery/evidence"
)

// orphanFinder relates the records without a row to those with one.
type orphanFinder struct {
	partitions          map[[2]int64]*partitionOrphans // by topic and partition
	firstKept, lastKept int64                          // timestamps; 0 if no record has a row
}

type partitionOrphans struct {
	anyKept             bool
	firstKept, lastKept int64 // offsets
	anyOrphan           bool
	lastOrphan          int64 // offset
	newestOrphan        int64 // timestamp
}

func (o *orphanFinder) partition(topic, n int64) *partitionOrphans {
	key := [2]int64{topic, n}
	if o.partitions[key] == nil {
		o.partitions[key] = &partitionOrphans{}
	}
	return o.partitions[key]
}

// addKept adds the record of a row that the table still has.
func (o *orphanFinder) addKept(topic int64, at placement) {
	p := o.partition(topic, at.partition)
	if !p.anyKept || at.offset < p.firstKept {
		p.firstKept = at.offset
	}
	p.anyKept = true
	p.lastKept = max(p.lastKept, at.offset)
	if o.firstKept == 0 || at.Published < o.firstKept {
		o.firstKept = at.Published
	}
	o.lastKept = max(o.lastKept, at.Published)
}

func (o *orphanFinder) addOrphan(topic int64, x *observed) {
	p := o.partition(topic, x.partition)
	p.anyOrphan = true
	p.lastOrphan = max(p.lastOrphan, x.offset)
	p.newestOrphan = max(p.newestOrphan, x.at)
}

// result goes by offsets where it can, because a record that was sent late has the timestamp of its sending. A quiet
// partition may have no record with a row, and then only timestamps relate it to the others.
func (o *orphanFinder) result() (found evidence.Orphans) {
	if o.firstKept != 0 {
		found.OldestKept = time.UnixMicro(o.firstKept)
	}
	for _, p := range o.partitions {
		if !p.anyOrphan {
			continue
		}
		if at := time.UnixMicro(p.newestOrphan); at.After(found.Newest) {
			found.Newest = at
		}
		earlyInPartition := p.anyKept && p.lastOrphan < (p.firstKept+p.lastKept+1)/2
		midway := o.firstKept + (o.lastKept-o.firstKept)/2
		earlyInTime := p.newestOrphan < midway || (!p.anyKept && p.newestOrphan == midway)
		if !earlyInPartition && !earlyInTime {
			found.AmongKept = true
		}
	}
	return found
}
