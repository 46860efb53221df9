package ops

import (
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/preflight"
)

// builtInCodecs are those that every common client reads without an extra package.
var builtInCodecs = []string{"none", "gzip"}

// compareCodecs warns if consumers that read a topic's existing records may be unable to decompress outboxd's.
// It warns even if the topic also has records in outboxd's codec: outboxd may have written those, and the consumers may
// be stuck at the first one.
func compareCodecs(c *config.Config, samples []kafkaconn.KeySample) (results []preflight.Result) {
	ours := c.Kafka.Compression
	if slices.Contains(builtInCodecs, ours) {
		return nil
	}
	if components.KafkaConn(c).EventHubs() { // there, the sink uses only built-in codecs
		return nil
	}

	for _, theirs := range builtInCodecs {
		var topics []string
		for _, s := range samples {
			if s.Codecs[theirs] && !s.Recompressed { // if the broker recompresses, outboxd's codec does not matter
				topics = append(topics, s.Topic)
			}
		}
		if len(topics) == 0 {
			continue
		}
		results = append(results, preflight.Result{
			Status: preflight.Warn,
			ID:     "kafka.compression",
			Found: fmt.Sprintf("recent records of %s have compression %s, but outboxd writes %s, which KafkaJS, kafka-python and aiokafka cannot read as installed",
				strings.Join(topics, ", "), theirs, ours),
			Fix: []string{
				fmt.Sprintf("Set OUTBOXD_KAFKA_COMPRESSION=%s.", theirs),
				fmt.Sprintf("Change nothing if every consumer of this connector's topics reads %s.", ours),
			},
		})
	}
	return results
}
