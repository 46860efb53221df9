package collect

import (
	"context"
	"time"

	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

// stableInterval is how often StableTopics looks whether a transaction has ended.
const stableInterval = 200 * time.Millisecond

// FirstEnds has the end of each partition when a search first listed it. The record of every row that was delivered by
// then precedes that end.
//
// Suppose that a partition ends at offset 100, and a transaction is open since 90. Only the records before 90, the
// stable offset, can be read. An absence is final once the stable offset has reached 100. It need not reach the current
// end, which a busy producer keeps moving.
type FirstEnds map[kafkaconn.PartitionID]int64

// Hides notes the end of a partition that it has not seen yet, and reports whether an open transaction hides an offset
// before its first end.
func (f FirstEnds) Hides(e kafkaconn.Extent) bool {
	if first, seen := f[e.PartitionID()]; !seen || e.End < first { // or else the topic has lost records meanwhile
		f[e.PartitionID()] = e.End
	}
	return e.Stable < f[e.PartitionID()]
}

// StableTopics returns topics whose Extents waits until no transaction hides a record that they had at its first call.
// It waits for at most patience in all. Only an extent that is still hidden then has an End above Stable.
func StableTopics(topics Topics, patience time.Duration) Topics {
	return &stableTopics{anyTopics: topics, patience: patience, firstEnds: FirstEnds{}}
}

// anyTopics lets stableTopics embed a Topics, which has a method of that name.
type anyTopics = Topics

type stableTopics struct {
	anyTopics
	patience  time.Duration // what is left of it
	firstEnds FirstEnds
}

func (s *stableTopics) Extents(ctx context.Context, topics []string, since time.Time) ([]kafkaconn.Extent, []string, error) {
	for {
		began := time.Now()
		extents, missing, err := s.anyTopics.Extents(ctx, topics, since)
		if err != nil {
			return nil, nil, err
		}
		anyHidden := false
		for i, e := range extents {
			if s.firstEnds.Hides(e) {
				anyHidden = true
			} else {
				extents[i].End = e.Stable // a transaction that began later hides nothing of interest
			}
		}
		if !anyHidden || s.patience <= 0 {
			return extents, missing, nil
		}
		if err := retry.Sleep(ctx, stableInterval); err != nil {
			return nil, nil, err
		}
		s.patience -= time.Since(began)
	}
}
