package wiring

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source/database"
)

// Maintenance gives purging and marking their database session, and their notes in the checkpoint store.
type Maintenance struct {
	Parts *Parts
	Log   *zap.Logger
	// DB is the connector's own database, if the caller has one that nothing else is using. Otherwise Open builds one.
	DB database.Database
	// Lease returns the instance's current lease, under which notes are saved, or nil if it has none. A CLI command
	// never holds one, and leaves the field nil.
	Lease func() checkpoint.Lease
}

// Open opens a maintenance session as the maintenance user, and verifies that it is on the source's database.
func (m Maintenance) Open(ctx context.Context) (_ database.Maintenance, err error) {
	writer := m.DB
	if writer == nil {
		if writer, err = m.Parts.NewDatabase(nil, m.Log); err != nil {
			return nil, err
		}
	}
	// With a separate maintenance URL, Maintain needs the connector's own source to compare the two databases.
	var reader database.Maintainer
	if m.Parts.Maintenance.Login.URL != "" {
		reader = writer
		writer, err = m.Parts.AsMaintenanceUser().NewDatabase(nil, m.Log)
		if err != nil {
			return nil, err
		}
	}

	session, err := writer.Maintain(ctx, reader)
	if noteUser, ok := session.(database.AttachNoteUser); ok { // only an open Postgres session is one
		noteUser.UseAttachNote(m.loadAttachNote, m.saveAttachNote)
	}
	return session, err
}

// firstRows is how many of a table's rows show whether it still has any of an offer.
const firstRows = 100

// OffersWithRows returns those of the offers whose rows the tables may still have. It looks only at each table's first
// rows, which are the oldest unless the key is random.
func (m Maintenance) OffersWithRows(ctx context.Context, state *evidence.State, losses *evidence.Losses, offers []evidence.Offer) ([]evidence.Offer, error) {
	session, err := m.Open(ctx)
	if err != nil {
		return nil, err
	}
	defer session.Close()
	keys := map[string]bool{}
	for _, t := range session.Tables() {
		page, err := t.Candidates(ctx, database.CandidateQuery{Limit: firstRows})
		if err != nil {
			return nil, err
		}
		state.MayKeep(losses, t.Table().String(), page.Rows, keys)
	}
	return evidence.OffersFor(offers, keys), nil
}

// newStore returns a store under the current lease. It is opened for one load or save, because notes are seldom used.
func (m Maintenance) newStore() checkpoint.Store {
	store := m.Parts.NewStore(m.Log)
	if m.Lease == nil {
		return store
	}
	return store.Under(m.Lease())
}

func (m Maintenance) loadAttachNote(ctx context.Context) (string, error) {
	store := m.newStore()
	text, err := store.LoadAttachNote(ctx)
	return text, errors.Join(err, store.Close())
}

func (m Maintenance) saveAttachNote(ctx context.Context, text string) error {
	store := m.newStore()
	err := store.SaveAttachNote(ctx, text)
	return errors.Join(err, store.Close())
}

// LossStore gives purging its loss note. It has a connection only during a call, and is not safe for concurrent use.
type LossStore struct {
	maintenance Maintenance
	reader      checkpoint.Store // it remembers how far it has searched
}

// LossStore does not connect.
func (m Maintenance) LossStore() LossStore { return LossStore{m, m.Parts.NewStore(m.Log)} }

// LoadLossNote is that of a Store.
func (s LossStore) LoadLossNote(ctx context.Context) (string, error) {
	text, err := s.reader.LoadLossNote(ctx)
	return text, errors.Join(err, s.reader.Close())
}

// SaveLossNote is that of a Store, under the current lease.
func (s LossStore) SaveLossNote(ctx context.Context, text string) error {
	store := s.maintenance.newStore()
	err := store.SaveLossNote(ctx, text)
	return errors.Join(err, store.Close())
}

const purgeNoteTimeout = 30 * time.Second

// SavePurgeNote records that rows created up to cutoff are about to be deleted.
func (m Maintenance) SavePurgeNote(ctx context.Context, cutoff time.Time) error {
	ctx, cancel := context.WithTimeout(ctx, purgeNoteTimeout)
	defer cancel()
	store := m.newStore()
	err := store.SavePurgeNote(ctx, checkpoint.PurgeNote{At: time.Now(), Cutoff: cutoff})
	if err := errors.Join(err, store.Close()); err != nil {
		return fmt.Errorf("record the purge in %s: %w", m.Parts.Checkpoint, err)
	}
	return nil
}

// LoadPurgeNote returns what SavePurgeNote has recorded.
func (m Maintenance) LoadPurgeNote(ctx context.Context) (checkpoint.PurgeNote, error) {
	store := m.newStore()
	note, err := store.LoadPurgeNote(ctx)
	return note, errors.Join(err, store.Close())
}

// CheckMaintenanceURL returns a fault if the server rejects a parameter of OUTBOXD_MAINTENANCE_URL. Only Postgres
// receives parameters that the configuration has not validated.
func (p *Parts) CheckMaintenanceURL(ctx context.Context, log *zap.Logger) error {
	if p.Source.MySQL() || !strings.Contains(p.Maintenance.Login.URL, "?") {
		return nil
	}
	db, err := p.AsMaintenanceUser().NewPostgres(log)
	if err != nil {
		return nil //nolint:nilerr // the workers report it, and publishing continues
	}
	return db.CheckMaintenanceURL(ctx)
}
