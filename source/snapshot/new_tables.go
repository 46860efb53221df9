package snapshot

import (
	"fmt"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/tenant"
)

// Log messages for changes to OUTBOXD_TABLES. Each source adds its own fields.
const (
	MsgAddingTables = "adding new tables while the others keep streaming"
	MsgTablesAdded  = "found the start position of the new tables"
	MsgTableRemoved = "a table was removed from OUTBOXD_TABLES: its rows are no longer published, and it counts as a new table if it is added again"
)

// ChooseStart decides how added tables start, given OUTBOXD_START and the snapshot's filter. firstNonEmpty returns the
// name of an added table that has rows, or "". chooseOrders determines the sort orders that a snapshot of them needs.
//
//	configured   the added tables     result
//	now:DATE     any                  StartNow
//	snapshot     any                  StartSnapshot
//	any other    have rows            a fault, because the operator must decide what becomes of the rows
//	any other    empty, with orders   StartSnapshot
//	any other    empty, without       StartAuto, which requires them to stay empty until they start
//
// Empty tables get a snapshot because rows may be inserted between this check and their start position. A plain now may
// be left over from the first start, and resume concerns only a connector without a checkpoint, so both count as auto.
func ChooseStart(
	configured source.Start,
	filter string,
	firstNonEmpty func() (string, error),
	chooseOrders func() error,
) (source.Start, error) {
	switch mode := configured.Mode(); {
	case mode == source.StartNow && configured.IsDated():
		return mode, nil
	case mode == source.StartSnapshot:
		return mode, chooseOrders()
	}

	table, err := firstNonEmpty()
	if err != nil {
		return "", err
	}
	if table != "" {
		return "", addedRowsError(table, filter)
	}

	err = chooseOrders()
	if fault.As(err) != nil {
		return source.StartAuto, nil //nolint:nilerr // the fault says that there is no usable order
	}
	return source.StartSnapshot, err
}

func addedRowsError(table, filter string) error {
	refusal := fault.New(fault.CodeStartChoice, fault.ExitConfig, nil,
		fmt.Sprintf("table %s is new in OUTBOXD_TABLES and already has rows", table),
		source.AskForStart("For the new tables alone, set"))
	if filter != "" {
		refusal.Add(fault.Do("OUTBOXD_SNAPSHOT_WHERE is still set, and a snapshot leaves out the rows that it does not select. Remove it, unless it is meant for this table too."))
	}
	refusal.Add(fault.Do("If the table was not meant to be published, remove it from OUTBOXD_TABLES."))
	return refusal
}

// AddOutlook adds to a refusal of existing rows what OUTBOXD_START=snapshot would make of them, which trySnapshot finds
// out. Any other err is left alone. It may read a whole table, so it is not for added tables, whose check a standby
// repeats for as long as it fails.
func AddOutlook(err error, trySnapshot func() error) {
	if !fault.Is(err, fault.CodeStartChoice) {
		return
	}
	refusal := fault.As(err)
	switch obstacle := trySnapshot(); {
	case obstacle == nil:
		refusal.Add(fault.Detail("With the present key and columns, a snapshot needs no sort order."))
	case fault.As(obstacle) == nil:
		refusal.Add(fault.Detail("Whether a snapshot of them needs a sort order is unknown, because they could not all be examined."))
	default:
		f := fault.As(obstacle)
		refusal.Add(fault.Detail("A snapshot of them all needs more, because %s.", f.Summary()), fault.Do("For a snapshot, also do this:"), f.Fix.Advice())
	}
}

// DescribeFirstStart is what `outboxd check` says of tables that suit source.StartAuto or source.StartSnapshot.
func DescribeFirstStart(mode source.Start) string {
	if mode == source.StartSnapshot {
		return "the existing rows can be published in order"
	}
	return "the tables are empty, so OUTBOXD_START need not be set"
}

// DescribeAdded is what `outboxd check` says of tables that can be added.
func DescribeAdded[T ~source.TableName](tables []T) string {
	names := make([]string, len(tables))
	for i, t := range tables {
		names[i] = tenant.Format(source.TableName(t))
	}
	return "the next start adds " + tenant.Some(names)
}
