package snapshot

import (
	"context"
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/tenant"
)

// Counter counts rows in a view, other than its late ones.
type Counter interface {
	// Count returns the number of rows in (t.After, t.Through] that match the SQL condition where, if it is not empty.
	Count(ctx context.Context, t Table, where string) (int64, error)
	// CountLast returns the number of rows whose sort key is t.Through. It includes late rows, because the snapshot of
	// an interrupted first start can end with one.
	CountLast(ctx context.Context, t Table) (int64, error)
}

// Count sets Unread and Total of each table, when the snapshot begins.
func (c *Cursor) Count(ctx context.Context, view Counter) (err error) {
	for i, t := range c.Tables {
		c.Tables[i], err = t.counted(ctx, view, c.Where)
		if err != nil {
			return err
		}
	}
	return nil
}

// Recount returns the cursor with the counts of a newer view, and with Lost set in each table that has lost rows.
func (c *Cursor) Recount(ctx context.Context, view Counter) (*Cursor, error) {
	next := *c
	next.Tables = slices.Clone(c.Tables)
	for i, before := range c.Tables {
		if before.Lost > 0 {
			continue
		}
		now, err := before.counted(ctx, view, c.Where)
		if err != nil {
			return nil, err
		}
		switch {
		case before.isUncounted():
			if now.Lost, err = before.lostAtLeast(ctx, view); err != nil {
				return nil, err
			}
		case c.Where != "" && now.Total >= before.Total:
			// No row is gone. Any that the filter no longer selects are reported as left out; see Cursor.Reported.
		default:
			now.Lost = max(0, before.Unread-now.Unread)
		}
		next.Tables[i] = now
	}
	return &next, nil
}

func (t Table) counted(ctx context.Context, view Counter, where string) (_ Table, err error) {
	t.Unread, err = view.Count(ctx, t, where)
	if err != nil || where == "" {
		return t, err
	}
	whole := t
	whole.After = nil
	t.Total, err = view.Count(ctx, whole, "")
	return t, err
}

// Loss describes the rows that the snapshot has lost, or returns "" if there are none. c may be nil.
func (c *Cursor) Loss() string {
	if c == nil {
		return ""
	}
	var rows int64
	var tables []string
	for _, t := range c.Tables {
		if t.Lost > 0 {
			rows += t.Lost
			tables = append(tables, tenant.Format(source.TableName{Schema: t.Schema, Name: t.Name}))
		}
	}
	if rows == 0 {
		return ""
	}
	return fmt.Sprintf("rows of %s that the snapshot had yet to publish are gone (at least %d)", tenant.Some(tables), rows)
}

// RequireNoLoss fails if the snapshot has lost rows. Only a recovery continues from such a position. c may be nil.
func (c *Cursor) RequireNoLoss() error {
	loss := c.Loss()
	if loss == "" {
		return nil
	}
	return fault.New(fault.CodeDecisionNeeded, fault.ExitPosition, nil, loss,
		fault.Detail("They were deleted or changed while the snapshot was interrupted. Those that it sent after its last checkpoint may be in Kafka."),
		fault.Risk("Their events may be lost. The table has the only copy of the other unpublished rows."),
		fault.Do("Stop whatever deletes them. If the lost events are needed, insert them again from a backup or from the application's data."),
		fault.Run("Then run this command, which shows what can still be published and asks for a decision:", "outboxd recover"))
}
