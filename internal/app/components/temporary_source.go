package components

import (
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql"
	"github.com/outboxd/outboxd/source/postgres"
)

// NewTemporarySource is NewSource for `outboxd dev`. The source keeps no state on the server.
func NewTemporarySource(c *config.Config, validate func(*source.Table) error, log *zap.Logger) (source.Source, error) {
	if c.Source.MySQL() {
		cfg := mysqlConfig(c, c.Source.Login)
		cfg.Validate = validate
		cfg.Columns = IDColumns(c)
		cfg.TimeZone = timeZone(c)
		return mysql.NewTemporary(cfg, log.Named("mysql"))
	}
	cfg := postgresConfig(c, c.Source.Login)
	cfg.Validate = validate
	cfg.Columns = IDColumns(c)
	cfg.TimeZone = timeZone(c)
	return postgres.NewTemporary(cfg, log.Named("postgres"))
}
