package evidence_test

import (
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
)

// Checkpoints store these names.
func TestNamesOfPayloadTypes(t *testing.T) {
	t.Parallel()
	for want, column := range map[string]source.Column{
		"jsonb": {Kind: source.JSON, Type: "jsonb"},
		"json":  {Kind: source.JSON, Type: "json"},
		"bytes": {Kind: source.Bytes, Type: "bytea"},
		"text":  {Kind: source.Text, Type: "varchar"},
	} {
		expect.Equal(t, "the type of "+column.Type, evidence.TypeOf(column), want)
	}
}

func TestHasherNoticesAConversionBetweenTwoRows(t *testing.T) {
	t.Parallel()
	rowOf := func(kind source.Kind) *source.Row {
		table := &source.Table{Name: outbox, Columns: []source.Column{{Name: "payload", Kind: kind}}}
		return &source.Row{Table: table, Values: []source.Value{{Data: []byte("{}"), State: source.Present}}}
	}
	h := evidence.NewHasher(func(*source.Table) ([]string, error) { return []string{"payload"}, nil })
	before := h.Content(rowOf(source.Text))
	expect.Equal(t, "a row of the same type is converted", h.Content(rowOf(source.Text)).Converted(before), false)
	expect.Equal(t, "a row of another type is converted", h.Content(rowOf(source.JSON)).Converted(before), true)
}
