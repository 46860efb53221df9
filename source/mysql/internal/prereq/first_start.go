package prereq

import (
	"context"
	"fmt"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	mysnapshot "github.com/outboxd/outboxd/source/mysql/internal/snapshot"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// NothingToResumeError is the fault of a first start with a setting that means source.StartResume.
func NothingToResumeError(setting source.Start) error {
	return fault.New(fault.CodePositionLost, fault.ExitPosition, nil, fmt.Sprintf("%s, but there is no checkpoint", setting.WhyResume()),
		fault.Do("If outboxd replaces Debezium, keep that setting: any other value would lose or repeat events. Stop the connector, and repeat your `outboxd import-debezium` command with --apply, which saves its offset as the checkpoint."),
		position.FixCheckName,
		position.FixRecover("If this is not the first start, restore the checkpoint with `outboxd checkpoint copy`, or run"),
		fixReadAgain,
		source.AskForStart("For any other first start, set"))
}

var fixReadAgain = fault.Run("If the checkpoint is lost and the application deletes its rows, read the binlog again. That repeats the events in it that outboxd or another relay has sent:",
	"outboxd checkpoint set --to oldest")

// RequireNewConnector refuses a first start that may be none, and would then pass over events.
//
// The server keeps nothing of its readers, so a connector that has lost its checkpoint looks like a new one. It is
// certainly new if its tables have never had a row, or if nothing was ever published. Otherwise only the operator can
// tell, and says so with a dated choice, which cannot be left over from long ago.
func (in *Inspector) RequireNewConnector(ctx context.Context, q *client.Session, mode source.Start) error {
	if in.UsedTopic == nil {
		return nil
	}
	t, hasRows, err := in.tableAtRisk(ctx, q, mode)
	if err != nil || t == (sqltext.TableName{}) {
		return err
	}
	topic, err := in.UsedTopic(ctx)
	if err != nil || topic == "" {
		return err
	}
	if hasRows && mode == source.StartAuto { // that mode would refuse too, unless the rows are deleted before it looks
		return mysnapshot.HasRowsError(t)
	}

	refusal := fault.New(fault.CodeStartChoice, fault.ExitConfig, nil,
		fmt.Sprintf("connector %q has no checkpoint, but may have run before", in.Connector),
		fault.Detail("Table %s has had rows, and topic %q has had records.", t, topic),
		fault.Risk("If the checkpoint was lost, a first start would pass over the events written since."),
		position.FixCheckName)
	if hasRows {
		refusal.Add(position.FixRecover("If the checkpoint is lost and the table keeps its rows, run"))
	}
	refusal.Add(fixReadAgain, source.AskForStart("If this is the first start, set"))
	return refusal
}

// tableAtRisk returns a table that has had rows which a first start in the given mode does not publish, or the zero
// name. A snapshot publishes a table that keeps its rows, so it risks only one that has been emptied.
func (in *Inspector) tableAtRisk(ctx context.Context, q *client.Session, mode source.Start) (_ sqltext.TableName, hasRows bool, _ error) {
	if !q.Server().MariaDB { // MySQL would show statistics that are up to a day old
		if _, err := q.Query(ctx, "SET information_schema_stats_expiry = 0"); err != nil {
			return sqltext.TableName{}, false, fmt.Errorf("read the tables' statistics: %w", err)
		}
	}
	for _, t := range in.Tables.Names {
		rows, err := q.Query(ctx, fmt.Sprintf("SELECT 1 FROM %s LIMIT 1", t))
		if err != nil && !client.IsSelectDenied(err) { // source.StartNow needs no SELECT privilege
			return t, false, fmt.Errorf("check whether %s is empty: %w", t, err)
		}
		if err == nil && rows.RowNumber() > 0 {
			if mode == source.StartSnapshot {
				continue
			}
			return t, true, nil
		}
		// Only a counter is exact. The server forgets UPDATE_TIME when it restarts, and MariaDB also sets it at DDL.
		used, err := q.TableProperty(ctx, t, "IF(COALESCE(AUTO_INCREMENT > 1, TABLE_ROWS > 0 OR UPDATE_TIME IS NOT NULL), 'used', '')")
		if err != nil {
			return t, false, fmt.Errorf("read the statistics of %s: %w", t, err)
		}
		if used != "" {
			return t, false, nil
		}
	}
	return sqltext.TableName{}, false, nil
}
