package app

import (
	"slices"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config"
)

// withFixesForSink returns a logger that applies command.FixForSink to the advice in its entries.
func withFixesForSink(c *config.Config, log *zap.Logger) *zap.Logger {
	if c.PublishesToKafka() {
		return log
	}
	return log.WithOptions(zap.WrapCore(func(core zapcore.Core) zapcore.Core { return sinkFixCore{core, c} }))
}

type sinkFixCore struct {
	zapcore.Core
	cfg *config.Config
}

func (c sinkFixCore) With(fields []zapcore.Field) zapcore.Core {
	return sinkFixCore{c.Core.With(fields), c.cfg}
}

func (c sinkFixCore) Check(e zapcore.Entry, checked *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	if c.Enabled(e.Level) {
		return checked.AddCore(e, c)
	}
	return checked
}

func (c sinkFixCore) Write(e zapcore.Entry, fields []zapcore.Field) error {
	fields = slices.Clone(fields)
	for i := range fields {
		if fix, ok := fields[i].Interface.(fault.Advice); ok {
			fields[i].Interface = command.FixForSink(c.cfg, fix)
		}
	}
	c.Core.Check(e, nil).Write(fields...) // the wrapped core may be a tee, whose parts have levels of their own
	return nil
}
