package sourcetest

import (
	"context"
	"errors"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/tenant"
)

// Empty is for embedding in a fake database.Database. It accepts every position, and has nothing to report. The methods
// that it lacks panic, unless the fake has them.
type Empty struct{ database.Database }

// ValidatePosition implements database.Positions.
func (Empty) ValidatePosition(context.Context, source.Position) error { return nil }

// ServerChanged implements database.Positions.
func (Empty) ServerChanged(source.Position) bool { return false }

// Retention implements database.Positions.
func (Empty) Retention(context.Context, source.Position) (database.Retention, error) {
	return database.Retention{}, nil
}

// CompareTables implements database.Positions.
func (Empty) CompareTables(source.Position) database.TableChanges { return database.TableChanges{} }

// UncapturedTables implements database.Positions.
func (Empty) UncapturedTables(source.Position) []string { return nil }

// DescribePosition implements database.Positions.
func (Empty) DescribePosition(source.Position) string { return "" }

// CoveredTables implements database.Positions.
func (Empty) CoveredTables(context.Context, source.Position) ([]string, error) { return nil, nil }

// Tenants implements database.Positions.
func (Empty) Tenants() tenant.Source { return nil }

// SnapshotProgress implements database.Positions.
func (Empty) SnapshotProgress() *database.Snapshot { return nil }

// TakeStarts implements database.Positions.
func (Empty) TakeStarts() []database.TableStart { return nil }

// CurrentRows implements database.Positions. It cannot tell.
func (Empty) CurrentRows(context.Context) (map[string]source.RowSet, error) {
	return nil, errors.ErrUnsupported
}

// ListFirst implements database.TableReader.
func (Empty) ListFirst(context.Context, database.ColumnsFunc, int, func([]database.Listed) error) error {
	return nil
}

// SpaceFix implements database.TableReader.
func (Empty) SpaceFix(error) string { return "" }

// SampleRows implements database.TableReader.
func (Empty) SampleRows(context.Context, func(*source.Table) string) ([]database.RowSample, error) {
	return nil, nil
}

// SnapshotLoss implements database.TableReader.
func (Empty) SnapshotLoss(context.Context, source.Position) (string, error) { return "", nil }

// Activity implements database.Checker.
func (Empty) Activity(context.Context) (database.Activity, error) { return database.NoActivity, nil }

// LoneLease is for embedding in a fake database.Lease whose connector has no other instance.
type LoneLease struct{}

// LossCause returns nil.
func (LoneLease) LossCause() error { return nil }

// Session returns "1".
func (LoneLease) Session() string { return "1" }

// Signaled returns false.
func (LoneLease) Signaled(context.Context, ...database.Signal) bool { return false }

// Wanted returns false.
func (LoneLease) Wanted() bool { return false }

// GiveWay panics, because no standby has made an offer.
func (LoneLease) GiveWay(context.Context) {
	panic("the lease was given up for a standby that does not exist")
}

// PlainTable is for embedding in a fake database.MaintainedTable whose columns are all readable, and that has no index
// but its key. The methods that it lacks panic, unless the fake has them.
type PlainTable struct{ database.MaintainedTable }

// ReadRange finds no index.
func (PlainTable) ReadRange(context.Context, database.ColumnRange, int) ([]database.Candidate, bool, error) {
	return nil, false, nil
}

// CheckReadable returns nil.
func (PlainTable) CheckReadable(context.Context, []string) error { return nil }

// CountUndated finds no such row.
func (PlainTable) CountUndated(context.Context, int) (database.Undated, error) {
	return database.Undated{Exact: true}, nil
}

// KeyFollowsAge returns false.
func (PlainTable) KeyFollowsAge() bool { return false }
