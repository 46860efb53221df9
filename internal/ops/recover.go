package ops

import (
	"context"
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/accounting/recovery"
	"github.com/outboxd/outboxd/internal/accounting/verify"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/internal/wiring/carryover"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/creation"
	"github.com/outboxd/outboxd/source/database"
)

// Recover replaces an unusable position, and publishes the rows that Kafka lacks. The results are those of recovery.Run.
func Recover(ctx context.Context, p *wiring.Parts, o recovery.Options, log *zap.Logger) (_ *recovery.Report, err error) {
	if !p.PublishesToKafka() {
		return nil, fault.New(fault.CodeConfig, fault.ExitConfig, nil, "recover compares the table with Kafka, but the sink is "+p.Sink, command.StartOverFix())
	}
	p.RecallColumns(ctx)
	conn, err := recoveryConnector(p, log)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, conn.Store.Close()) }()
	return recovery.Run(ctx, p.Config, conn, o, log)
}

// RecoverAutomatically is recovery.RunAutomatic for a running instance.
func RecoverAutomatically(ctx context.Context, p *wiring.Parts, saved source.Position, lost *fault.Error, o recovery.Options, log *zap.Logger) (*recovery.Report, error) {
	conn, err := recoveryConnector(p, log, automaticLabel)
	if err != nil {
		return nil, recovery.AutomaticError(p.Config, lost, err, false)
	}
	defer conn.Store.Close() //nolint:errcheck // each save has reported its own result
	return recovery.RunAutomatic(ctx, p.Config, conn, saved, lost, o, log)
}

// PredictRecovery is recovery.Predict for `outboxd check` and for a running instance.
func PredictRecovery(ctx context.Context, p *wiring.Parts, o recovery.ForecastOptions) (recovery.Forecast, error) {
	conn, err := recoveryConnector(p, zap.NewNop())
	if err != nil {
		return recovery.Forecast{}, err
	}
	defer conn.Store.Close() //nolint:errcheck // it was only read
	defer conn.DB.ReuseConnections()()
	return recovery.Predict(ctx, p.Config, conn, o)
}

// CheckIDs is reusedids.Checker.CheckPosition for `outboxd check` and for a start.
func CheckIDs(ctx context.Context, p *wiring.Parts, saved checkpoint.Checkpoint, log *zap.Logger) error {
	conn, err := recoveryConnector(p, zap.NewNop())
	if err != nil {
		return err
	}
	defer conn.Store.Close() //nolint:errcheck // it was not used
	state, err := evidence.Load(saved)
	if err != nil {
		return err
	}
	return conn.IDChecker(p.Config, state, log).CheckPosition(ctx, saved.Position)
}

// automaticLabel marks the lease of an automatic recovery. The checkpoint cannot show that one is running: it is unchanged
// while the recovery makes its plan, and stays unfinished if the instance dies.
const automaticLabel = "automatic recovery"

// noticeTime is how long an instance may take to notice a lost position, or to take over a recovery.
const noticeTime = 10 * time.Second

// AwaitRecovery waits until an automatic recovery has begun and ended, and reports whether it has seen one. That says
// nothing about the outcome, and a short recovery can pass unseen.
func AwaitRecovery(ctx context.Context, p *wiring.Parts, deadline time.Time) (seen bool) {
	db, err := p.NewDatabase(nil, zap.NewNop())
	if err != nil {
		return false
	}
	defer db.ReuseConnections()()
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	for began := time.Now(); ctx.Err() == nil; {
		isLate := time.Since(began) > noticeTime // before the question, because a slow answer may be outdated
		held, _ := db.HeldLabels(ctx, []string{automaticLabel})
		if len(held) > 0 {
			seen = true
		} else if seen || isLate {
			break
		}
		_ = retry.Sleep(ctx, time.Second/2)
	}
	return seen
}

// recoveryConnector returns what a recovery uses. Its lease gets the labels. The caller closes the store.
func recoveryConnector(p *wiring.Parts, log *zap.Logger, labels ...string) (recovery.Connector, error) {
	mappings := &routing.Mappings{}
	collectMapping := mappings.Collector(p.Config)
	idColumns := routing.IDColumns(p.Config)
	validate := func(t *source.Table) error {
		if _, _, err := idColumns(t); err != nil && p.IsTenant(t.String()) { // so that the source can skip it if it is empty
			return err
		}
		return collectMapping(t)
	}
	signal := database.NoSignal
	options := database.StreamOptions{Labels: labels, Offer: func() database.Signal { return signal }}
	db, err := p.NewStreamingDatabase(validate, options, log)
	if err != nil {
		return recovery.Connector{}, err
	}

	search := carryover.Search{Parts: p}
	return recovery.Connector{
		DB:           db,
		Mappings:     mappings,
		Store:        p.NewStore(log),
		Kafka:        p.Topics(),
		ACLs:         p.Cluster(),
		Letters:      p.NewDeadLetters(),
		Today:        p.Today(),
		Borrow:       func() { signal = database.Borrowing },
		Creator:      topicCreator{p},
		CheckOwner:   search.CheckOwner,
		CheckCluster: search.CheckCluster,
		CheckElsewhere: func(ctx context.Context, saved checkpoint.Checkpoint) error {
			return search.CheckElsewhere(ctx, saved, carryover.WarnIn(log))
		},
		CreationClocks: func(ctx context.Context) (map[string]creation.Clock, error) { return p.CreationClocks(ctx, log) },
		Bypassed:       func(ctx context.Context, at checkpoint.Checkpoint) ([]string, error) { return p.Bypassed(ctx, at, log) },
		Lister:         func(table string) (database.TableReader, error) { return p.NewLister([]string{table}, log) },
		AddColumns:     p.FindNewColumns().AddTo,
		Verify:         func(ctx context.Context, o verify.Options) (compare.Report, error) { return Verify(ctx, p, o, log) },
		CheckRetention: kafka.NewRetentions(p.SinkConfig()).Check,
		Fence:          func(ctx context.Context) error { return fenceProducer(ctx, p, log) },
		ReachOwner: func(ctx context.Context) error {
			session, err := wiring.Maintenance{Parts: p, Log: log}.Open(ctx)
			if err == nil {
				session.Close()
			}
			return err
		},
		RepairPublication: func(ctx context.Context) error { return repairPublication(ctx, p, log) },
	}, nil
}

// topicCreator implements recovery.TopicCreator. It creates a topic as `outboxd setup` does.
type topicCreator struct{ parts *wiring.Parts }

func (c topicCreator) MayCreate(ctx context.Context, topic string) bool {
	return !c.parts.Cluster().CreationDenied(ctx, topic)
}

func (c topicCreator) Create(ctx context.Context, t recovery.Topic) error {
	_, _, err := kafka.CreateTopics(ctx, c.configFor(t), []string{t.Name})
	return command.BrokersError(err)
}

func (c topicCreator) Command(t recovery.Topic) string {
	return kafka.CreateCommand(c.configFor(t), t.Name)
}

func (c topicCreator) AlterCommand(topic, setting string) string {
	return c.parts.Cluster().AlterCommand(topic, setting)
}

func (c topicCreator) configFor(t recovery.Topic) kafka.Config {
	cfg := c.parts.SinkConfig()
	cfg.TopicPartitions = t.Partitions
	return cfg
}

func fenceProducer(ctx context.Context, p *wiring.Parts, log *zap.Logger) error {
	if p.Delivery != config.ExactlyOnce {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, command.Timeout)
	defer cancel()
	store := p.NewStore(log)
	defer store.Close() //nolint:errcheck // it was only read
	// Opening a producer with the connector's transactional ID is what fences the previous one.
	takeover := &wiring.Takeover{Parts: p, Store: store}
	producer, err := takeover.Open(ctx, p.SinkConfig(), log.Named("kafka"))
	if err != nil {
		return command.BrokersError(err)
	}
	return producer.Close(ctx)
}

func repairPublication(ctx context.Context, p *wiring.Parts, log *zap.Logger) error {
	if p.Source.MySQL() { // it has no publications
		return nil
	}
	owner, err := p.AsMaintenanceUser().NewPostgres(log)
	if err != nil {
		return err
	}
	return owner.RepairPublication(ctx)
}
