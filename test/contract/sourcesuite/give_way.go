package sourcesuite

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/lockguard"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/test/support/harness"
)

// ListGivesWayToDDL has a listing's callback wait for DDL, as it does when it waits for a session that has queued
// behind that DDL. The DDL finishes, and the listing fails with a transient error rather than omit the other rows.
func ListGivesWayToDDL(t *testing.T, backend Backend) {
	d := backend(t, "id INT PRIMARY KEY, fill TEXT")
	row := func(i int) string { return fmt.Sprintf("(%d, repeat('x', 500))", i) } // too many bytes for the client's buffer
	Fill(t, d.SQL, "INSERT INTO outbox VALUES ", 2000, row)

	altered := false
	lister := d.New(t, Options{})
	err := lister.List(t.Context(), database.Listing{Columns: EventColumns}, func([]database.Listed) error {
		if altered {
			return nil
		}
		altered = true
		ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
		defer cancel()
		_, err := d.SQL.ExecContext(ctx, "ALTER TABLE outbox ADD COLUMN added INT")
		return err
	})
	if !errors.Is(err, lockguard.ErrGaveWay) {
		t.Errorf("the listing returned %v, want ErrGaveWay", err)
	}
	if fault.As(err) != nil {
		t.Errorf("the error is permanent: %v", err)
	}
}
