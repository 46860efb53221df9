package checkpoint

import "context"

// TopicSurveyor is the Store of a checkpoint topic. It can look into many topics of its cluster at the cost of one.
type TopicSurveyor interface {
	// Survey returns, by topic, the newest committed checkpoint of each connector, sorted by name. They lack their
	// parked entries, and a lost or damaged one has only its name. A topic that cannot hold checkpoints or may not be
	// read has an entry without any. A topic has no entry if its contents remain unknown, as after a temporary error.
	Survey(ctx context.Context, topics []string) map[string][]Checkpoint
}
