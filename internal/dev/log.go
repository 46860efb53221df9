package dev

import (
	"strings"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/source/database"
)

func announce(log *zap.Logger, c *config.Config, ignored []string) {
	to := "stdout"
	if c.PublishesToKafka() {
		to = strings.Join(c.Kafka.Brokers, ",")
	}
	log.Info("development mode: each start publishes the existing rows again",
		zap.Stringers("tables", c.Tables), zap.String("to", to))
	log.Debug("source", zap.String("url", c.Source.MaskedURL))
	if !c.Source.MySQL() {
		log.Info("Postgres refuses to drop this database while dev runs, so let tests keep it")
	}
	if len(ignored) > 0 {
		log.Info("ignoring settings that apply only to outboxd run", zap.Strings("variables", ignored))
	}
}

// engineLog returns a logger without the engine's routine lines, which every round would repeat.
func engineLog(log *zap.Logger) *zap.Logger {
	if log.Level() == zap.DebugLevel {
		return log
	}
	return log.WithOptions(zap.WrapCore(func(core zapcore.Core) zapcore.Core { return quietCore{core} }))
}

// quietCore passes only warnings and errors. It also drops the engine's warning of a retry, which is usual during a
// reset; round.report logs an error that persists.
type quietCore struct{ zapcore.Core }

func (c quietCore) With(fields []zapcore.Field) zapcore.Core { return quietCore{c.Core.With(fields)} }

func (c quietCore) Check(entry zapcore.Entry, checked *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	if entry.Level < zap.WarnLevel || entry.Message == pipeline.MsgInterrupted {
		return checked
	}
	return c.Core.Check(entry, checked)
}

// progressLog says why nothing is being published, without repeating itself.
type progressLog struct {
	log  *zap.Logger
	last string // the reason for waiting that was last logged; cleared by a round that publishes
}

func (p *progressLog) roundEnded(published bool, err error) {
	p.log.Debug("round ended", zap.Error(err))
	if !published {
		p.waiting(err)
		return
	}
	found, _ := explain(err)
	p.log.Info("starting over", zap.String("found", found))
	p.last = ""
}

// waiting logs a warning if the user must act.
func (p *progressLog) waiting(err error) {
	found, fix := explain(err)
	reason := found + fix.String()
	switch {
	case reason == p.last:
	case len(fix.Fix) == 0:
		p.log.Info("waiting", zap.String("found", found))
	default:
		p.log.Warn("waiting", zap.String("found", found), zap.Stringer("fix", fix))
	}
	p.last = reason
}

// explain returns why a round ended or waits, and what the user may have to do. It replaces the text of a fault about
// a position, which is meant for a connector's operator and speaks of checkpoints and lost events.
func explain(err error) (found string, fix fault.Advice) {
	f := fault.As(err)
	if f == nil {
		return err.Error(), fix
	}
	said := f.Advice
	suggestion, hasSuggestion := database.TableSuggestion(err)
	switch {
	case f.Code == fault.CodePublicationLost:
		return "an outbox table was recreated, or its publication was changed", fix
	case f.Code == fault.CodeTableMissing || database.IsMissingDatabase(err):
		// Their own fixes ask for a restart, which is not needed here.
		if hasSuggestion {
			fix = fault.Join(suggestion, fault.Do("Then start outboxd dev again."))
		}
		return said.Found, fix
	case f.Exit == fault.ExitPosition:
		return "the database was reset or replaced, or the connection to it was lost", fix
	case f.Exit == fault.ExitConfig && f.Err != nil:
		return f.Summary() + ": " + f.Err.Error(), said.Fix.Advice()
	case f.Exit == fault.ExitConfig:
		return f.Summary(), said.Fix.Advice()
	}
	return f.Summary(), fix
}
