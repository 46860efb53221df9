package mysql

import "context"

// answer lets d ask what the log does not tell; heard is called as bytes come.
func (s *Source) answer(ctx context.Context, d *decoder, heard func()) {
	d.describe, d.table = s.describeNow, s.charsetTable
	d.unchanged = func(t TableName, from logPlace) (logPlace, error) { return s.unchanged(ctx, d, t, from, heard) }
}
