package kafka

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/sink/kafka/internal/blocker"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

// Check reports which brokers respond, whether their version is supported, and whether the principal may produce. It
// writes nothing and returns soon after ctx ends.
func Check(ctx context.Context, cfg Config) []preflight.Result {
	cfg = cfg.withDefaults()
	conf, codec, err := cfg.producerSarama(ctx)
	if err == nil {
		err = CheckFeatures(cfg)
	}
	if err != nil {
		return []preflight.Result{preflight.Failed("kafka.config", err)}
	}

	kafkaconn.DialAnew(conf)
	broker, reachable := checkReachable(conf, cfg.Brokers)
	if broker == nil {
		return []preflight.Result{reachable}
	}
	defer broker.Close() //nolint:errcheck // no request is pending

	advertised, err := kafkaconn.AdvertisedAddresses(broker)
	if fault.As(err) != nil { // a listener that requires SASL hangs up only now; checkVersion reports any other error
		return []preflight.Result{preflight.Failed(reachable.ID, err)}
	}

	results := []preflight.Result{checkAdvertised(advertised, conf, reachable), checkVersion(broker, codec)}
	if cfg.TransactionalID != "" {
		results = append(results, checkTransactionalID(ctx, broker, conf, cfg))
	} else if err := probeIdempotentWrite(broker); kafkaconn.Denied(err) {
		err = cfg.fatal(err)
		if cfg.TopicPrefix != "" && !cfg.Cluster().UsesIAM() { // the fix is the Write ACL on just these topics
			err = preflight.About(cfg.TopicPrefix+"*", err)
		}
		results = append(results, preflight.Failed("kafka.acl.idempotent_write", err))
	}
	return results
}

// checkReachable connects to each broker and returns the first that responds, or nil.
func checkReachable(conf *sarama.Config, addresses []string) (first *sarama.Broker, r preflight.Result) {
	r = preflight.Result{ID: "kafka.reachable", Status: preflight.StatusOK}
	var failures []string
	var fixes []fault.Advice
	brokers, errs := connectAll(conf, addresses)
	for i, b := range brokers {
		switch err := errs[i]; {
		case err != nil:
			failures = append(failures, err.Error())
			fix := blocker.ConnectionFix(err,
				fault.Do("Check that each address in OUTBOXD_KAFKA_BROKERS is a Kafka listener that this host can reach."))
			if !slices.ContainsFunc(fixes, func(other fault.Advice) bool { return other.String() == fix.String() }) {
				fixes = append(fixes, fix)
			}
		case first == nil:
			first = b
		default:
			_ = b.Close()
		}
	}
	r.Found = fmt.Sprintf("%d of %d brokers respond", len(addresses)-len(failures), len(addresses))
	if len(failures) > 0 {
		r.Status, r.Err = preflight.StatusWarn, errors.Join(errs...)
		r.Found += ": " + strings.Join(slices.Compact(failures), "; ")
	}
	if first == nil {
		r.Status = preflight.StatusFail
	}
	r.Add(fixes...)
	return first, r
}

// connectAll returns a connection or an error for each address.
func connectAll(conf *sarama.Config, addresses []string) ([]*sarama.Broker, []error) {
	brokers := make([]*sarama.Broker, len(addresses))
	errs := make([]error, len(addresses))
	var dialing sync.WaitGroup // each attempt can last until its timeout
	for i, address := range addresses {
		dialing.Go(func() { brokers[i], errs[i] = kafkaconn.Connect(conf, address) })
	}
	dialing.Wait()
	return brokers, errs
}

// checkAdvertised connects to the addresses that the brokers advertise, to which all later requests go. It adds the
// failures to r, the result for the bootstrap addresses. If only some fail, that is a warning, because Kafka still
// advertises a broker for a few seconds after it has died.
func checkAdvertised(addresses []string, conf *sarama.Config, r preflight.Result) preflight.Result {
	brokers, failures := connectAll(conf, addresses)
	for _, b := range brokers {
		if b != nil {
			_ = b.Close()
		}
	}

	failures = slices.DeleteFunc(failures, func(err error) bool { return err == nil })
	if len(failures) == 0 {
		return r
	}
	r.Status, r.Err = preflight.StatusWarn, errors.Join(r.Err, failures[0])
	if len(failures) == len(addresses) {
		r.Status = preflight.StatusFail
	}
	r.Found += fmt.Sprintf(", but %d of %d advertised addresses do not: %v", len(failures), len(addresses), failures[0])
	r.Add(blocker.ConnectionFix(failures[0], blocker.BrokersFix))
	return r
}

// probeIdempotentWrite requests a producer ID, which requires the Write ACL on some topic.
func probeIdempotentWrite(b *sarama.Broker) error {
	response, err := b.InitProducerID(&sarama.InitProducerIDRequest{Version: 1})
	if err != nil {
		return err
	}
	return kafkaconn.CodeError(response.Err)
}

// checkTransactionalID checks that the transactional ID has a coordinator and may be used.
func checkTransactionalID(ctx context.Context, b *sarama.Broker, conf *sarama.Config, cfg Config) preflight.Result {
	const check = "kafka.transactional_id"
	id := cfg.TransactionalID
	coordinator, err := awaitCoordinator(ctx, b, id)
	if err == nil {
		err = probeTransactionalID(conf, coordinator, id)
	}
	switch {
	case err == nil:
		return preflight.OK(check, fmt.Sprintf("transactional ID %q has a coordinator, %s, and may be used", id, coordinator))
	case errors.Is(err, sarama.ErrConsumerCoordinatorNotAvailable):
		return preflight.Warn(check, fmt.Sprintf("transactional ID %q has no coordinator yet", id),
			fault.Do("Run check again shortly."),
			fault.Do("If this persists, the brokers cannot create topic __transaction_state: check that there are at least transaction.state.log.replication.factor of them."))
	}
	fix := blocker.ConnectionFix(err, blocker.BrokersFix)
	if kafkaconn.Denied(err) {
		fix = cfg.transactionalIDFix()
	}
	r := preflight.Fail(check, fmt.Sprintf("cannot find the coordinator of transactional ID %q: %v", id, err), fix)
	r.Err = err
	return r
}

const coordinatorWait = 5 * time.Second

// awaitCoordinator repeats findCoordinator for up to coordinatorWait. A cluster's first lookup always finds none, because
// it only begins to create topic __transaction_state.
func awaitCoordinator(ctx context.Context, b *sarama.Broker, id string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, coordinatorWait)
	defer cancel()
	notYet := retry.Is(sarama.ErrConsumerCoordinatorNotAvailable)
	policy := retry.Policy{Temporary: notYet, Delay: 50 * time.Millisecond, MaxDelay: 500 * time.Millisecond}
	return retry.Do(ctx, policy, func() (string, error) { return findCoordinator(b, id) })
}

// findCoordinator returns the address of the broker that coordinates a transactional ID.
func findCoordinator(b *sarama.Broker, id string) (string, error) {
	response, err := b.FindCoordinator(&sarama.FindCoordinatorRequest{
		Version:         1,
		CoordinatorKey:  id,
		CoordinatorType: sarama.CoordinatorTransaction,
	})
	if err != nil {
		return "", err
	}
	if err := kafkaconn.CodeError(response.Err); err != nil {
		return "", err
	}
	return response.Coordinator.Addr(), nil
}

// probeTransactionalID tests the Write ACL on a transactional ID by adding a partition for a producer that cannot
// exist. Requesting a producer ID instead would fence a running instance.
func probeTransactionalID(conf *sarama.Config, coordinator, id string) error {
	b, err := kafkaconn.Connect(conf, coordinator)
	if err != nil {
		return err
	}
	defer b.Close() //nolint:errcheck // no request is pending
	response, err := b.AddPartitionsToTxn(&sarama.AddPartitionsToTxnRequest{
		Version:         3,
		TransactionalID: id,
		ProducerID:      math.MaxInt64,
		TopicPartitions: map[string][]int32{kafkaconn.ProbeTopic: {0}},
	})
	if err != nil {
		return err
	}
	// The request always fails. Any error other than this one means that it passed the ACL.
	for _, results := range response.Errors {
		for _, p := range results {
			if errors.Is(p.Err, sarama.ErrTransactionalIDAuthorizationFailed) {
				return p.Err
			}
		}
	}
	return nil
}
