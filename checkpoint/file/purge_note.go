package file

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/contract/purgenote"
)

// purgeNote is the format of the file PATH.purged.
type purgeNote struct {
	Name     string    `json:"name"`
	PurgedAt time.Time `json:"purged_at"`
	Cutoff   time.Time `json:"cutoff,omitzero"`
}

func (s *Store) purgeNotePath() string { return s.path + ".purged" }

// SavePurgeTime records when outboxd last deleted rows. It writes a file beside the checkpoint, so it needs no lease.
func (s *Store) SavePurgeTime(ctx context.Context, at time.Time) error {
	return purgeNoteFile{s}.Save(ctx, purgenote.Note{At: at})
}

// PurgeTime returns the time last passed to SavePurgeTime, or zero if there is none.
func (s *Store) PurgeTime(ctx context.Context) (time.Time, error) {
	note, err := purgeNoteFile{s}.Load(ctx)
	return note.At, err
}

type purgeNoteHolder = purgenote.Holder

// purgeNoteFile implements purgenote.Keeper.
type purgeNoteFile struct{ *Store }

func (s purgeNoteFile) Save(ctx context.Context, note purgenote.Note) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	data, err := json.Marshal(purgeNote{s.name, note.At.UTC(), note.Cutoff.UTC()})
	if err != nil {
		return fmt.Errorf("save the time of the purge: %w", err)
	}
	path := s.purgeNotePath()
	if err := s.replace(ctx, path+".tmp-"+rand.Text(), path, append(data, '\n')); err != nil { // several processes may purge
		return s.dirError(err)
	}
	return nil
}

func (s purgeNoteFile) Load(ctx context.Context) (purgenote.Note, error) {
	if err := ctx.Err(); err != nil {
		return purgenote.Note{}, err
	}
	data, err := s.disk.read(s.purgeNotePath())
	if errors.Is(err, fs.ErrNotExist) {
		return purgenote.Note{}, nil
	}
	var note purgeNote
	if err == nil {
		err = json.Unmarshal(data, &note)
	}
	switch {
	case err != nil:
		return purgenote.Note{}, fault.Config(fault.CodeConfig, "The checkpoint is not affected. Make the file readable by this user or, if it is corrupt, delete it.",
			err, "cannot read the time of the last purge from %q", s.purgeNotePath())
	case note.Name != s.name: // left by a connector that used this path earlier
		return purgenote.Note{}, nil
	}
	return purgenote.Note{At: note.PurgedAt, Cutoff: note.Cutoff}, nil
}
