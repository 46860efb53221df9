package kafka

import (
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

// eventHubsMessageBytes leaves room in a request to Event Hubs for one record's framing.
const eventHubsMessageBytes = 1_000_000

// withProviderLimits lowers the settings to what the brokers are known to accept.
func (c Config) withProviderLimits() Config {
	if !c.Cluster().EventHubs() {
		return c
	}
	c.MaxMessageBytes = min(c.MaxMessageBytes, eventHubsMessageBytes)
	switch strings.ToLower(c.Compression) {
	case "lz4", "snappy", "zstd": // no pricing tier supports these
		c.Compression = "none"
	}
	return c
}

// maxRequestBytes returns the limit on a Produce request, or 0 for the producer's default.
func (c Config) maxRequestBytes() int {
	if c.Cluster().EventHubs() {
		return kafkaconn.EventHubsRequestBytes
	}
	return 0
}

// CheckFeatures returns a *fault.Error if cfg uses a feature that is not safe on its brokers. It does not connect.
func CheckFeatures(cfg Config) error {
	if !cfg.Cluster().EventHubs() {
		return nil
	}
	switch {
	case cfg.TransactionalID != "":
		return fault.New(fault.CodeConfig, fault.ExitConfig, nil, "exactly-once delivery is not supported on Azure Event Hubs",
			fault.Detail("It reports no leader epochs, which outboxd needs to confirm that a transaction is complete."),
			fault.Do("Set OUTBOXD_DELIVERY=at-least-once."))
	case cfg.ParkRejected:
		return fault.New(fault.CodeConfig, fault.ExitConfig, nil, "dead letters are not supported on Azure Event Hubs",
			fault.Detail("Its retention is limited, so it would delete parked events."),
			fault.Do("Set OUTBOXD_ON_REJECT=stop."))
	}
	return nil
}
