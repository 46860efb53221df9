package components

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/contract/attachnote"
	"github.com/outboxd/outboxd/internal/contract/purgenote"
	"github.com/outboxd/outboxd/internal/delivery/evidence"
	"github.com/outboxd/outboxd/internal/delivery/purge"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/postgres"
)

// OpenMaintenance opens a maintenance session as MaintenanceLogin, and verifies that it is on the source's database.
func OpenMaintenance(ctx context.Context, c *config.Config, log *zap.Logger) (source.Maintenance, error) {
	writer, err := NewSource(c, MaintenanceLogin(c), nil, log)
	if err != nil {
		return nil, err
	}
	var reader source.Source
	if c.Maintenance.Login.URL != "" {
		reader, err = NewSource(c, c.Source.Login, nil, log)
		if err != nil {
			return nil, err
		}
	}
	session, err := writer.Maintain(ctx, reader)
	if user, ok := session.(attachNoteUser); ok {
		note := storedAttachNote{c, log}
		user.UseAttachNote(note.load, note.save)
	}
	return session, err
}

// attachNoteUser is implemented by the sessions of the Postgres source.
type attachNoteUser interface {
	UseAttachNote(load func(context.Context) (string, error), save func(context.Context, string) error)
}

// storedAttachNote opens the checkpoint store for each call, because few sessions make one.
type storedAttachNote struct {
	config *config.Config
	log    *zap.Logger
}

func (n storedAttachNote) load(ctx context.Context) (string, error) {
	store := NewStore(n.config, n.log)
	text, err := attachnote.In(store).Load(ctx)
	return text, errors.Join(err, store.Close())
}

func (n storedAttachNote) save(ctx context.Context, text string) error {
	store := NewStore(n.config, n.log)
	return errors.Join(attachnote.In(store).Save(ctx, text), store.Close())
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

const announceTimeout = 30 * time.Second

// NewPurgeConnector returns access to the configured connector. It does not connect.
func NewPurgeConnector(c *config.Config, prover *evidence.Prover, log *zap.Logger) purge.Connector {
	return purge.Connector{
		Open: func(ctx context.Context) (source.Maintenance, error) { return OpenMaintenance(ctx, c, log) },
		Prove: func(ctx context.Context, listed ...evidence.Candidates) (purge.Proof, error) {
			return prover.Prove(ctx, listed...)
		},
		Announce: func(ctx context.Context, cutoff time.Time) error {
			ctx, cancel := context.WithTimeout(ctx, announceTimeout)
			defer cancel()
			store := NewStore(c, log)
			if err := errors.Join(purgenote.In(store).Save(ctx, purgenote.Note{At: time.Now(), Cutoff: cutoff}), store.Close()); err != nil {
				return fmt.Errorf("record the purge in %s: %w", c.Checkpoint, err)
			}
			return nil
		},
	}
}
