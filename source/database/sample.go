package database

import (
	"context"

	"github.com/outboxd/outboxd/source"
)

// RowSample is some rows of one table, as Sampler would return them.
type RowSample struct {
	// Recent has at least one row, and the newest first. If nothing orders the table by age, they are any rows.
	Recent []source.Row
	// Oldest are the first few by key. In a small table they are among the recent ones.
	Oldest []source.Row
	// Defaults has the SQL of each column's default, by the column's name.
	Defaults map[string]string
}

// Table returns the sampled table.
func (s RowSample) Table() *source.Table { return s.Recent[0].Table }

// SampleRows samples the first few tables that have rows. After an error, the samples before it are returned too.
//
// The rows are found by their key, which says nothing of their age unless it is a number. The recent ones are then found
// by their creation time, if that has an index. sortBy may name a column to sort such a table by even without one, which
// takes a few seconds at most.
type SampleRows func(ctx context.Context, sortBy func(*source.Table) string) ([]RowSample, error)
