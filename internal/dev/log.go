package dev

import (
	"strings"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/config"
)

func announce(log *zap.Logger, c *config.Config, ignored []string) {
	log.Warn("development mode: every start and every reset publishes the existing rows again, so events may be repeated")
	if len(ignored) > 0 {
		log.Info("ignoring settings that apply only to outboxd run", zap.Strings("variables", ignored))
	}
	to := "stdout"
	if c.Sink == "kafka" {
		to = strings.Join(c.Kafka.Brokers, ",")
	}
	log.Info("starting",
		zap.String("source", c.Source.MaskedURL), zap.Stringers("tables", c.Tables), zap.String("to", to))
}

// engineLog returns a logger without the engine's routine lines, which every round would repeat.
func engineLog(log *zap.Logger) *zap.Logger {
	if log.Level() != zap.InfoLevel { // at debug the user wants everything, and a higher level omits those lines anyway
		return log
	}
	return log.WithOptions(zap.IncreaseLevel(zap.WarnLevel))
}

// progressLog says why rounds end, without repeating itself.
type progressLog struct {
	log  *zap.Logger
	last string // the reason for waiting that was last logged; cleared by a round that publishes
}

func (p *progressLog) roundEnded(published bool, err error) {
	p.log.Debug("round ended", zap.Error(err))
	found, fix := explain(err)
	switch {
	case published:
		p.log.Info("starting over", zap.String("found", found))
		p.last = ""
	case found == p.last: // already logged
	case fix == "":
		p.log.Info("waiting", zap.String("found", found))
		p.last = found
	default:
		p.log.Warn("waiting", zap.String("found", found), zap.String("fix", fix))
		p.last = found
	}
}

// explain returns why a round ended, and what the user may have to do. It replaces the text of a fault about a
// position, which is meant for a connector's operator and speaks of checkpoints and lost events.
func explain(err error) (found, fix string) {
	f := fault.As(err)
	switch {
	case f == nil:
		return strings.TrimPrefix(err.Error(), "acquire the lease: "), ""
	case f.Code == fault.CodePublicationLost:
		return "an outbox table was recreated, or its publication was changed", ""
	case strings.HasSuffix(f.Found, "database does not exist"), f.Code == fault.CodeTableMissing:
		// Their fixes ask for a restart, which is not needed here.
		return f.Found, ""
	case f.Exit == fault.ExitPosition:
		return "the database was reset or replaced, or the connection to it was lost", ""
	case f.Exit == fault.ExitConfig:
		return strings.TrimPrefix(f.Error(), f.Code+": "), f.Fix
	}
	return f.Found, ""
}
