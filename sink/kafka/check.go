package kafka

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/preflight"
)

// probeTopic is named in requests that need a topic but must not affect one. It need not exist.
const probeTopic = "outboxd.check"

// Check reports which brokers respond, whether their version is supported, and whether the
// principal may produce. It writes nothing and returns soon after ctx ends.
func Check(ctx context.Context, cfg Config) []preflight.Result {
	cfg = cfg.withDefaults()
	conf, codec, err := cfg.producerSarama(ctx)
	if err == nil {
		err = CheckFeatures(cfg)
	}
	if err != nil {
		return []preflight.Result{preflight.Failed("kafka.config", err)}
	}
	broker, reachable := checkReachable(conf, cfg.Brokers)
	if broker == nil {
		return []preflight.Result{reachable}
	}
	defer broker.Close() //nolint:errcheck // no request is pending
	results := []preflight.Result{reachable, checkVersion(broker, codec)}
	if cfg.TransactionalID != "" {
		results = append(results, checkTransactionalID(broker, conf, cfg))
	} else if err := probeIdempotentWrite(broker); kafkaconn.Denied(err) {
		results = append(results, preflight.Failed("kafka.acl.idempotent_write", cfg.fatal(err)))
	}
	return results
}

// checkReachable connects to each broker and returns the first that responds, or nil.
func checkReachable(conf *sarama.Config, addresses []string) (first *sarama.Broker, r preflight.Result) {
	r = preflight.Result{ID: "kafka.reachable", Status: preflight.OK}
	var failures []string
	for _, address := range addresses {
		switch b, err := kafkaconn.Connect(conf, address); {
		case err != nil:
			failures = append(failures, err.Error())
			fix := "Check that each address in OUTBOXD_KAFKA_BROKERS is a Kafka listener that this host can reach."
			if f := fault.As(err); f != nil {
				fix = f.Fix
			}
			if !slices.Contains(r.Fix, fix) {
				r.Fix = append(r.Fix, fix)
			}
		case first == nil:
			first = b
		default:
			_ = b.Close()
		}
	}
	r.Found = fmt.Sprintf("%d of %d brokers respond", len(addresses)-len(failures), len(addresses))
	if len(failures) > 0 {
		r.Status, r.Found = preflight.Warn, r.Found+": "+strings.Join(failures, "; ")
	}
	if first == nil {
		r.Status = preflight.Fail
	}
	return first, r
}
