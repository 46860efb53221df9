package harness

import (
	"context"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
)

// DeleteRecords deletes all records of the topics, as retention would.
func DeleteRecords(t testing.TB, topics ...string) {
	t.Helper()
	withAdmin(t.Context(), t, func(ctx context.Context, admin *kadm.Client) error {
		ends, err := admin.ListEndOffsets(ctx, topics...)
		if err != nil {
			return err
		}
		deleted, err := admin.DeleteRecords(ctx, ends.Offsets())
		if err != nil {
			return err
		}
		return deleted.Error()
	})
}
