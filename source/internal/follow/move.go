package follow

import (
	"context"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// MoveTo returns a stream that makes the engine save pos without reading the log. A position lists the tables that it
// covers, and a source uses MoveTo when that list has changed, as when a table was removed from the configuration.
//
// The stream yields one empty batch with pos, which the engine saves at once. It then ends with database.ErrReopen, so
// that the engine opens a new stream at pos.
func MoveTo(pos source.Position) database.Stream { return &moveStream{to: pos} }

type moveStream struct {
	database.NoStats
	to source.Position // "" once Next has returned it
}

func (m *moveStream) Next(context.Context) (source.Batch, error) {
	if m.to == "" {
		return source.Batch{}, database.ErrReopen
	}
	b := source.Batch{Position: m.to, Urgent: true}
	m.to = ""
	return b, nil
}

func (*moveStream) Confirm(source.Position)     {}
func (*moveStream) Close(context.Context) error { return nil }
