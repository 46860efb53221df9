package pipeline

import (
	"cmp"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source"
)

// positionField returns a position of db for the log. The encoded form can be hundreds of characters long.
func positionField(db source.Source, at source.Position) zap.Field {
	text := string(at)
	if describer := sourceCapabilitiesOf(db).capture; describer != nil {
		text = cmp.Or(describer.Describe(at), text)
	}
	return zap.String("position", text)
}
