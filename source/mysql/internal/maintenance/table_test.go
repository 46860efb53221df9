package maintenance

import (
	"fmt"
	"slices"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
)

func TestATableWithoutAnExactKeyIsRefused(t *testing.T) {
	keyOfType := func(dataType string) func(*definition) {
		return func(d *definition) {
			d.add("k", dataType)
			d.index(unique("PRIMARY", "id", "k"))
		}
	}
	for name, change := range map[string]func(*definition){
		"no index":           func(d *definition) { d.index() },
		"a non-unique index": func(d *definition) { d.index(nonUnique("by_id", "id")) },
		"a column prefix": func(d *definition) {
			d.index(client.Index{Name: "PRIMARY", Columns: []string{"payload"}, Unique: true})
		},
		"an unknown column": func(d *definition) { d.index(unique("PRIMARY", "hidden")) },
		"no id column":      func(d *definition) { d.drop("id"); d.index(unique("PRIMARY", "payload")) },
		"float":             keyOfType("float"),
		"double":            keyOfType("double"),
		"bit":               keyOfType("bit"),
		"enum":              keyOfType("enum"),
		"set":               keyOfType("set"),
	} {
		t.Run(name, func(t *testing.T) {
			s := newServer(t)
			change(s.outbox)
			table := s.table()
			_, err := table.Deleter(t.Context(), "")
			wantFault(t, err, fault.CodeTableUnusable, "purging")
			_, err = table.Marker(t.Context(), "published_at = now()", nil)
			wantFault(t, err, fault.CodeTableUnusable, "purging")
			_, err = table.Candidates(t.Context(), database.CandidateQuery{Limit: 1})
			wantFault(t, err, fault.CodeTableUnusable, "purging")
			s.wantSent()
		})
	}
}

func TestReadRowsVisitsOnlyUnchangedCandidates(t *testing.T) {
	s := newServer(t)
	table := s.table()
	candidates := numbered(maintain.RowsPerRead + 1)
	last := len(candidates)
	s.on("`payload` FROM",
		rows(row{2, 2, 2, "unchanged"}, row{3, 99, 3, "replaced"}, row{5000, 1, 5000, "not asked for"}),
		rows(row{last, last, last, "in the second query"}))

	var visited []string
	must(t, table.ReadRows(t.Context(), candidates, []string{"payload"}, func(i int, row *source.Row) error {
		visited = append(visited, fmt.Sprintf("%d %s", i, row.Values[row.Table.Column("payload")].Data))
		return nil
	}))
	if want := []string{"1 unchanged", fmt.Sprintf("%d in the second query", last-1)}; !slices.Equal(visited, want) {
		t.Errorf("visited %q, want %q", visited, want)
	}

	s.on("`payload` FROM", broken)
	wantError(t, table.ReadRows(t.Context(), candidates, []string{"payload"}, nil), errBroken)
}

// numbered returns candidates whose key and fingerprint are 1 to n.
func numbered(n int) (candidates []database.Candidate) {
	for i := range n {
		candidates = append(candidates, database.Candidate{Key: fmt.Sprint(i + 1), Fingerprint: uint64(i + 1)})
	}
	return candidates
}
