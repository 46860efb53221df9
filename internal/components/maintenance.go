package components

import (
	"context"
	"fmt"
	"strings"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/postgres"
)

// OpenMaintenance opens a maintenance session as MaintenanceLogin, and verifies that it is on the source's database.
func OpenMaintenance(ctx context.Context, c *config.Config, log *zap.Logger) (source.Maintenance, error) {
	writer, err := NewSource(c, MaintenanceLogin(c), nil, log)
	if err != nil {
		return nil, err
	}
	maintainer, ok := writer.(source.Maintainer)
	if !ok {
		return nil, fmt.Errorf("the %s source cannot purge or mark rows", c.Source.Scheme)
	}
	var reader source.Source
	if c.Maintenance.Login.URL != "" {
		if reader, err = NewSource(c, c.Source.Login, nil, log); err != nil {
			return nil, err
		}
	}
	return maintainer.Maintain(ctx, reader)
}

// CheckMaintenanceURL returns a fault if the server rejects a parameter of OUTBOXD_MAINTENANCE_URL. Only Postgres
// receives parameters that the configuration has not validated.
func CheckMaintenanceURL(ctx context.Context, c *config.Config, log *zap.Logger) error {
	if c.Source.MySQL() || !strings.Contains(c.Maintenance.Login.URL, "?") {
		return nil
	}
	db, err := postgres.New(postgresConfig(c, c.Maintenance.Login), log)
	if err != nil {
		return nil //nolint:nilerr // the workers report it, and publishing continues
	}
	return db.CheckMaintenanceURL(ctx)
}

// MappedColumns returns the columns that a table's records depend on.
func MappedColumns(c *config.Config, t *source.Table) ([]string, error) {
	router, err := NewRouter(c)
	if err != nil {
		return nil, err
	}
	return router.UsedColumns(t)
}
