package file

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
)

// purgeNote is the format of the file PATH.purged, where PATH is the checkpoint file. It keeps purged rows from being
// taken later for rows that the application has deleted. See checkpoint.PurgeNote.
type purgeNote struct {
	Name     string    `json:"name"`
	PurgedAt time.Time `json:"purged_at"`
	Cutoff   time.Time `json:"cutoff,omitzero"`
}

func (s *Store) purgeNotePath() string { return s.path + ".purged" }

// SavePurgeNote implements checkpoint.Store.
func (s *Store) SavePurgeNote(ctx context.Context, note checkpoint.PurgeNote) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	data, err := json.Marshal(purgeNote{Name: s.name, PurgedAt: note.At.UTC(), Cutoff: note.Cutoff.UTC()})
	if err != nil {
		return fmt.Errorf("save the time of the purge: %w", err)
	}
	return s.writeNote(s.purgeNotePath(), data)
}

// LoadPurgeNote implements checkpoint.Store. It returns the zero note if this connector has saved none.
func (s *Store) LoadPurgeNote(ctx context.Context) (checkpoint.PurgeNote, error) {
	if err := ctx.Err(); err != nil {
		return checkpoint.PurgeNote{}, err
	}
	data, err := s.disk.read(s.purgeNotePath())
	if errors.Is(err, fs.ErrNotExist) {
		return checkpoint.PurgeNote{}, nil
	}
	if err != nil {
		return checkpoint.PurgeNote{}, s.unreadablePurgeNote(err)
	}

	var note purgeNote
	if err := json.Unmarshal(data, &note); err != nil {
		return checkpoint.PurgeNote{}, s.unreadablePurgeNote(err)
	}
	if note.Name != s.name { // left by a connector that used this path earlier
		return checkpoint.PurgeNote{}, nil
	}
	return checkpoint.PurgeNote{At: note.PurgedAt, Cutoff: note.Cutoff}, nil
}

func (s *Store) unreadablePurgeNote(cause error) error {
	return fault.New(fault.CodeConfig, fault.ExitConfig, cause, fmt.Sprintf("cannot read the time of the last purge from %q", s.purgeNotePath()),
		fault.Risk("The checkpoint is not affected."),
		fault.Do("Make the file readable by this user or, if it is corrupt, delete it."))
}

// storedAttachNote is the format of the file PATH.attached. It lists the Postgres partitions that held no rows when
// they were attached, so that their rows can be purged once delivered. The store does not interpret that text.
type storedAttachNote struct {
	Name       string `json:"name"`
	Partitions string `json:"partitions"`
}

func (s *Store) attachNotePath() string { return s.path + ".attached" }

// SaveAttachNote implements checkpoint.Store, which describes the note.
func (s *Store) SaveAttachNote(ctx context.Context, text string) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	data, _ := json.Marshal(storedAttachNote{Name: s.name, Partitions: text}) // cannot fail for strings
	return s.writeNote(s.attachNotePath(), data)
}

// LoadAttachNote returns "" if the note is missing, damaged or another connector's.
func (s *Store) LoadAttachNote(ctx context.Context) (string, error) {
	if err := ctx.Err(); err != nil {
		return "", err
	}
	data, err := s.disk.read(s.attachNotePath())
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("read %q: %w", s.attachNotePath(), err)
	}
	var stored storedAttachNote
	valid := json.Unmarshal(data, &stored) == nil // false for a missing file too
	if !valid || stored.Name != s.name {
		return "", nil
	}
	return stored.Partitions, nil
}

// storedLossNote is the format of the file PATH.losses. The store does not interpret the text.
type storedLossNote struct {
	Name     string `json:"name"`
	Losses   string `json:"losses"`
	Checksum string `json:"checksum"`
}

func (s *Store) lossNotePath() string { return s.path + ".losses" }

// SaveLossNote implements checkpoint.Store.
func (s *Store) SaveLossNote(ctx context.Context, text string) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	data, _ := json.Marshal(storedLossNote{Name: s.name, Losses: text, Checksum: checkpoint.LedgerChecksum(text)}) // cannot fail for strings
	return s.writeNote(s.lossNotePath(), data)
}

// LoadLossNote implements checkpoint.Store.
func (s *Store) LoadLossNote(ctx context.Context) (string, error) {
	if err := ctx.Err(); err != nil {
		return "", err
	}
	data, err := s.disk.read(s.lossNotePath())
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	var stored storedLossNote
	if err == nil {
		err = json.Unmarshal(data, &stored)
	}
	if err == nil {
		err = checkpoint.VerifyLedger(stored.Losses, stored.Checksum)
	}
	if err != nil {
		return "", fault.New(fault.CodeConfig, fault.ExitConfig, err, fmt.Sprintf("cannot read the note of missing rows from %q", s.lossNotePath()),
			fault.Risk("The checkpoint is not affected."),
			fault.Do("Make the file readable by this user. If it is corrupt, delete it; purging then forgets which rows it has found missing."))
	}
	if stored.Name != s.name { // left by a connector that used this path earlier
		return "", nil
	}
	return stored.Losses, nil
}

// writeNote replaces a note with one line. Several processes may do so at once, so the temporary name is random.
func (s *Store) writeNote(path string, line []byte) error {
	if err := s.replace(path+".tmp-"+rand.Text(), path, append(line, '\n')); err != nil {
		return s.dirError(err)
	}
	return nil
}
