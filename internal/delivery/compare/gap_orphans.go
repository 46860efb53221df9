package compare

import (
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
	anyOrphan           bool
	lastOrphan          int64 // offset
	newestOrphan        int64 // timestamp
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
	p.anyOrphan = true
	p.lastOrphan = max(p.lastOrphan, record.offset)
	p.newestOrphan = max(p.newestOrphan, record.at)
}

func (o *orphanFinder) result() (found evidence.Orphans) {
	if o.oldestKept != 0 {
		found.OldestKept = time.UnixMicro(o.oldestKept)
	}
	for _, p := range o.partitions {
		if !p.anyOrphan {
			continue
		}
		if at := time.UnixMicro(p.newestOrphan); at.After(found.Newest) {
			found.Newest = at
		}
		if !o.orphansAreEarly(p) {
			found.AmongKept = true
		}
	}
	return found
}

// orphansAreEarly reports whether all of a partition's orphans precede the middle of the kept records, by offset or by
// time. Offsets are the better guide, because a record that was sent late has the timestamp of its sending. But a quiet
// partition may have no kept record, and then only timestamps relate it to the other partitions.
func (o *orphanFinder) orphansAreEarly(p *partitionOrphans) bool {
	middleTime := o.oldestKept + (o.newestKept-o.oldestKept)/2
	if !p.anyKept {
		return p.newestOrphan <= middleTime
	}
	middleOffset := (p.firstKept + p.lastKept + 1) / 2
	return p.lastOrphan < middleOffset || p.newestOrphan < middleTime
}
