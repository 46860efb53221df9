package file

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"

	"github.com/outboxd/outboxd/internal/contract/attachnote"
)

// noteHolder is the unexported name under which Store embeds the holder.
type noteHolder = attachnote.Holder

// attachNote is the file PATH.attached.
type attachNote struct{ store *Store }

// storedAttachNote is its format.
type storedAttachNote struct {
	Name       string `json:"name"`
	Partitions string `json:"partitions"`
}

func (s *Store) attachNotePath() string { return s.path + ".attached" }

func (n attachNote) Save(ctx context.Context, text string) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	data, _ := json.Marshal(storedAttachNote{n.store.name, text}) // cannot fail for strings
	path := n.store.attachNotePath()
	if err := n.store.replace(ctx, path+".tmp-"+rand.Text(), path, append(data, '\n')); err != nil {
		return n.store.dirError(err)
	}
	return nil
}

func (n attachNote) Load(ctx context.Context) (string, error) {
	if err := ctx.Err(); err != nil {
		return "", err
	}
	data, err := n.store.disk.read(n.store.attachNotePath())
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("read %q: %w", n.store.attachNotePath(), err)
	}
	var stored storedAttachNote
	if valid := json.Unmarshal(data, &stored) == nil; valid && stored.Name == n.store.name {
		return stored.Partitions, nil
	}
	return "", nil
}
