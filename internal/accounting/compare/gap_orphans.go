package compare

import (
	"slices"
	"time"

	"github.com/outboxd/outboxd/internal/evidence"
)

// orphanFinder finds out where the orphans lie among the kept records. A kept record is one whose row the table still
// has.
//
// Write O for an orphan and K for a kept record. A job that deletes old rows leaves orphans only at the start of a
// partition: OOOKKK. An application that deletes rows as it pleases also leaves them near the end, as in KKOK, and may
// then also have deleted rows of the gap. A recovery cannot publish those.
type orphanFinder struct {
	partitions map[topicPartition]*partitionOrphans
	// The earliest and the latest timestamp of a kept record, in Unix microseconds; 0 if there is none.
	oldestKept, newestKept int64
}

type topicPartition struct{ topic, partition int64 }

type partitionOrphans struct {
	anyKept             bool
	firstKept, lastKept int64 // offsets
	// lastOrphans has the highest offsets, in ascending order. One more than evidence.MaxErased suffice for counting.
	lastOrphans  []int64
	newestOrphan int64 // timestamp
}

func (o *orphanFinder) ensurePartition(topic, partition int64) *partitionOrphans {
	key := topicPartition{topic, partition}
	if o.partitions[key] == nil {
		o.partitions[key] = &partitionOrphans{}
	}
	return o.partitions[key]
}

// addKept adds the record of a row that the table still has.
func (o *orphanFinder) addKept(topic int64, record recordLocation) {
	p := o.ensurePartition(topic, record.partition)
	if !p.anyKept || record.offset < p.firstKept {
		p.firstKept = record.offset
	}
	p.anyKept = true
	p.lastKept = max(p.lastKept, record.offset)

	if o.oldestKept == 0 || record.Published < o.oldestKept {
		o.oldestKept = record.Published
	}
	o.newestKept = max(o.newestKept, record.Published)
}

func (o *orphanFinder) addOrphan(topic int64, record *observed) {
	p := o.ensurePartition(topic, record.partition)
	i, _ := slices.BinarySearch(p.lastOrphans, record.offset)
	p.lastOrphans = slices.Insert(p.lastOrphans, i, record.offset)
	if len(p.lastOrphans) > evidence.MaxErased+1 {
		p.lastOrphans = slices.Delete(p.lastOrphans, 0, 1)
	}
	p.newestOrphan = max(p.newestOrphan, record.at)
}

func (o *orphanFinder) result() (found evidence.Orphans) {
	if o.oldestKept != 0 {
		found.OldestKept = time.UnixMicro(o.oldestKept)
	}
	for _, p := range o.partitions {
		if len(p.lastOrphans) == 0 {
			continue
		}
		if at := time.UnixMicro(p.newestOrphan); at.After(found.Newest) {
			found.Newest = at
		}
		found.AmongKept += o.countLate(p)
	}
	return found
}

// countLate counts a partition's last orphans that follow the middle of the kept records, unless their times all precede
// it. Offsets are the better guide, because a record that was sent late has the timestamp of its sending. But a quiet
// partition may have no kept record, and then only timestamps relate it to the other partitions.
func (o *orphanFinder) countLate(p *partitionOrphans) int64 {
	middleTime := o.oldestKept + (o.newestKept-o.oldestKept)/2
	switch {
	case !p.anyKept && p.newestOrphan > middleTime:
		return int64(len(p.lastOrphans))
	case !p.anyKept, p.newestOrphan < middleTime:
		return 0
	}
	early, _ := slices.BinarySearch(p.lastOrphans, (p.firstKept+p.lastKept+1)/2)
	return int64(len(p.lastOrphans) - early)
}
