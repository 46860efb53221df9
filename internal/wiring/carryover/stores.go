package carryover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/checkpoint/topic"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/wiring"
)

var (
	// checkpointName matches the names of the topics and files that are worth searching for a checkpoint.
	checkpointName = regexp.MustCompile(`(?i)checkpoint|outboxd`)
	// otherFile matches the files beside a checkpoint that are not checkpoints.
	otherFile = regexp.MustCompile(`\.(purged|attached|losses|tmp|probe)(-\w+)?$`)
)

// ErrTopicsUnknown means that the brokers did not list their topics, so that only files were searched.
var ErrTopicsUnknown = errors.New("cannot search Kafka for the connector's earlier state")

// checkpointTopics returns the topics whose names suggest that they hold checkpoints. Other applications' topics are
// not read.
func checkpointTopics(ctx context.Context, p *wiring.Parts) ([]string, error) {
	if len(p.Kafka.Brokers) == 0 {
		return nil, nil
	}
	topics, err := singlePartitionTopics(ctx, p)
	// A connector that does not use Kafka ignores the error, and searches no topic.
	if err != nil && p.UsesKafka() {
		return nil, err
	}

	return slices.DeleteFunc(topics, func(name string) bool {
		if name == p.Checkpoint.Topic {
			return false
		}
		ofMirrorMaker := strings.HasSuffix(name, ".checkpoints.internal")
		return ofMirrorMaker || !checkpointName.MatchString(name)
	}), nil
}

// singlePartitionTopics returns the sorted names of the topics that have one partition and that the user may describe.
func singlePartitionTopics(ctx context.Context, p *wiring.Parts) ([]string, error) {
	counts, err := p.Cluster().PartitionCounts(ctx)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrTopicsUnknown, err)
	}
	var names []string
	for name, partitions := range counts {
		if partitions == 1 {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names, nil
}

// checkpointFiles returns the files that may be checkpoints, except for the configured one. It searches the working
// directory and the directory of the configured file.
func checkpointFiles(p *wiring.Parts) (paths []string) {
	for _, dir := range slices.Compact([]string{".", filepath.Dir(p.Checkpoint.Path)}) {
		entries, _ := os.ReadDir(dir) // this user cannot have saved in a directory that it cannot read
		for _, entry := range entries {
			if !entry.Type().IsRegular() || !hasCheckpointName(p, entry.Name()) {
				continue
			}
			path := filepath.Join(dir, entry.Name())
			if looksLikeCheckpoint(path) && !samePath(path, p.Checkpoint.Path) {
				paths = append(paths, path)
			}
		}
	}
	return paths
}

func hasCheckpointName(p *wiring.Parts, file string) bool {
	return !otherFile.MatchString(file) && (checkpointName.MatchString(file) || strings.Contains(file, p.Name))
}

// samePath reports whether two paths lead to one directory entry. os.SameFile is unreliable here, because each save
// replaces the file.
func samePath(a, b string) bool {
	resolve := func(path string) string {
		absolute, _ := filepath.Abs(path)
		resolved, _ := filepath.EvalSymlinks(absolute)
		return cmp.Or(resolved, path) // resolved is empty after an error, as for a file that does not exist
	}
	return resolve(a) == resolve(b)
}

// looksLikeCheckpoint reports whether a file begins like a checkpoint. That avoids loading a large file, such as the
// outboxd binary.
func looksLikeCheckpoint(path string) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	const prefix = `{"version":`
	start := make([]byte, len(prefix))
	_, err = io.ReadFull(f, start)
	return err == nil && string(start) == prefix
}

// inStore returns a copy of p that keeps its checkpoint in the given topic or file. One of the two is "".
func inStore(p *wiring.Parts, topic, path string) *wiring.Parts {
	other := *p.Config
	other.Checkpoint.Topic = topic
	other.Checkpoint.Path = path
	return p.For(&other)
}

// load reads the checkpoint from the store that p configures.
//
// While a Kafka transaction is open in the checkpoint topic, the store cannot tell which checkpoint is the last. load
// then returns the one from before that transaction, without its ledger and parked entries.
func load(ctx context.Context, p *wiring.Parts) (checkpoint.Checkpoint, error) {
	s := p.NewStore(zap.NewNop())
	defer s.Close() //nolint:errcheck // it was only read
	saved, err := patiently(ctx, func() (checkpoint.Checkpoint, error) { return s.Load(ctx) })
	if !errors.Is(err, checkpoint.ErrOpen) {
		return saved, err
	}

	// Unlike Load, listing the topic works while a transaction is open.
	connectors, err := list(ctx, p, p.Checkpoint.Topic)
	for _, connector := range connectors {
		if connector.Checkpoint.Name == p.Name {
			return connector.Checkpoint, connector.Err
		}
	}
	return checkpoint.Checkpoint{}, cmp.Or(err, checkpoint.ErrNone)
}

// list returns the connectors that have a checkpoint in the named topic. It returns none, and no error, if the topic is
// gone, is unsuitable for checkpoints, or may not be read.
func list(ctx context.Context, p *wiring.Parts, name string) ([]topic.Summary, error) {
	conn := p.Cluster()
	connectors, err := patiently(ctx, func() ([]topic.Summary, error) { return topic.List(ctx, conn, name) })
	if errors.Is(err, topic.ErrNoTopic) || fault.As(err) != nil {
		return nil, nil //nolint:nilerr // documented
	}
	return connectors, err
}

// patiently repeats a read a few times after a temporary error, such as those that occur while someone creates or
// deletes the topic.
func patiently[T any](ctx context.Context, read func() (T, error)) (T, error) {
	isTemporary := func(err error) bool { return !isAnswer(err) }
	return retry.Do(ctx, retry.Policy{Temporary: isTemporary, Attempts: 8, Delay: command.PollInterval}, read)
}

// isAnswer reports whether the result of a read says something about the store, so that there is no need to repeat it.
func isAnswer(err error) bool {
	return err == nil || fault.As(err) != nil ||
		errors.Is(err, checkpoint.ErrNone) || errors.Is(err, topic.ErrNoTopic) || errors.Is(err, checkpoint.ErrOpen)
}

// holdsNothing reports whether the result of load shows that no start could continue from that store. A store that may
// not be read counts as empty, because this configuration cannot have saved there.
func holdsNothing(saved checkpoint.Checkpoint, err error) bool {
	if err == nil {
		return saved.Intent()
	}
	return errors.Is(err, checkpoint.ErrNone) || fault.As(err) != nil
}
