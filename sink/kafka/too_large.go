package kafka

import (
	"fmt"

	"github.com/outboxd/outboxd/internal/client/kafkaconn"
)

// maxEventBytes is the largest value of OUTBOXD_KAFKA_MAX_MESSAGE_BYTES.
const maxEventBytes = 90 << 20

// tooLargeFix returns the steps that publish a record above MaxMessageBytes.
func (v *validator) tooLargeFix(topic string, size int) string {
	const smaller = " Write a smaller event in its place, and then skip this one."
	mebibytes := (size + 1<<20 - 1) >> 20
	switch {
	case v.fixedLimit:
		return "The limit cannot be raised on Azure Event Hubs." + smaller
	case size > maxEventBytes:
		return fmt.Sprintf("OUTBOXD_KAFKA_MAX_MESSAGE_BYTES cannot exceed %d MiB.", maxEventBytes>>20) + smaller
	}
	return fmt.Sprintf("Raise the topic's limit, unless it is higher already: `%s`. Then restart outboxd with OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=%dMiB.",
		v.cluster.AlterCommand(topic, "max.message.bytes="+kafkaconn.MaxMessageBytes(mebibytes<<20)), mebibytes)
}
