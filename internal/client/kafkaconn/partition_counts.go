package kafkaconn

import (
	"context"
	"fmt"
	"time"

	"github.com/IBM/sarama"
)

// PartitionCounts returns the number of partitions of every topic that the user may describe.
func (c Cluster) PartitionCounts(ctx context.Context) (map[string]int, error) {
	conf := c.SaramaConfig(ctx)
	conf.Net.ReadTimeout = 8 * time.Second // leaves a command time to retry after a frozen broker
	broker, err := c.ConnectAny(conf)
	if err != nil {
		return nil, err
	}
	defer broker.Close() //nolint:errcheck // no request is pending
	metadata, err := broker.GetMetadata(sarama.NewMetadataRequest(conf.Version, nil))
	if err != nil {
		return nil, fmt.Errorf("list topics: %w", err)
	}
	counts := make(map[string]int, len(metadata.Topics))
	for _, t := range metadata.Topics {
		counts[t.Name] = len(t.Partitions)
	}
	return counts, nil
}
