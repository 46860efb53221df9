package examples

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/support/harness"
)

func TestInboxOfTheManualRecognizesDuplicates(t *testing.T) {
	t.Parallel()
	blocks := harness.ReadPage(t, "events/consuming.md").Blocks(t, "Deduplication", "sql")
	if len(blocks) != 2 {
		t.Fatalf("the page has %d SQL blocks, want one for Postgres and one for MySQL", len(blocks))
	}
	for service, block := range map[string]int{"postgres": 0, "mysql": 1, "mariadb": 1} {
		t.Run(service, func(t *testing.T) {
			create, insert, _ := strings.Cut(blocks[block], ";")
			db := harness.NewDatabase(t, service).SQL()
			_, err := db.ExecContext(t.Context(), create)
			expect.NoError(t, create, err)
			statement, err := db.PrepareContext(t.Context(), insert)
			if err != nil {
				t.Fatalf("%s: %v", insert, err)
			}
			defer statement.Close()

			inserted := func(id string) int64 {
				result, err := statement.ExecContext(t.Context(), id)
				if err != nil {
					t.Fatalf("%s: %v", insert, err)
				}
				rows, err := result.RowsAffected()
				expect.NoError(t, "count the rows", err)
				return rows
			}
			expect.Equal(t, "rows for a new id", inserted("a1"), 1)
			expect.Equal(t, "rows for a duplicate", inserted("a1"), 0)
			expect.Equal(t, "rows for an id that differs only in case", inserted("A1"), 1)
		})
	}
}

func TestSharedInboxOfTheManualKeepsTablesApart(t *testing.T) {
	t.Parallel()
	page := harness.ReadPage(t, "events/consuming.md")
	single, shared := page.Blocks(t, "Deduplication", "sql"), page.Blocks(t, "One inbox for several tables", "sql")
	require.Equal(t, "SQL blocks of the shared inbox", len(shared), 4)
	for service, block := range map[string]int{"postgres": 0, "mysql": 1, "mariadb": 1} {
		t.Run(service, func(t *testing.T) {
			db := harness.NewDatabase(t, service).SQL()
			affected := func(statement string, args ...any) int64 {
				result, err := db.ExecContext(t.Context(), statement, args...)
				require.NoError(t, statement, err)
				rows, _ := result.RowsAffected()
				return rows
			}
			createSingle, insertSingle, _ := strings.Cut(single[block], ";")
			create, insert, _ := strings.Cut(shared[block], ";")
			changeOver := shared[2+block]
			first := strings.Split(changeOver, "'")[1]

			affected(create)
			expect.Equal(t, "rows for a new id", affected(insert, first, "1"), 1)
			expect.Equal(t, "rows for another table's id", affected(insert, "/shop/bills", "1"), 1)
			expect.Equal(t, "rows for a duplicate", affected(insert, first, "1"), 0)

			affected("DROP TABLE inbox")
			affected(createSingle)
			affected(insertSingle, "1")
			affected(changeOver)
			expect.Equal(t, "rows for the old consumer's duplicate", affected(insertSingle, "1"), 0)
			expect.Equal(t, "rows for a duplicate from before the change", affected(insert, first, "1"), 0)
			expect.Equal(t, "rows for another table's id after the change", affected(insert, "/shop/bills", "1"), 1)
		})
	}
}
