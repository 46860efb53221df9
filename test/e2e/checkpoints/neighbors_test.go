package checkpoints

import (
	"slices"
	"testing"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// A first start examines, one by one, only the connectors that MayCover and MissingTables leave in doubt.
//
//test:tier nightly=postgres
func TestOtherTablesConnectorsAreRuledOutTogether(t *testing.T) {
	e2e.EachParallel(t, e2e.VariantsOn(0, "postgres", "mysql-nogtid"), func(t *testing.T, v e2e.Variant) {
		v.Store, v.Shape = e2e.InTopic, harness.Plain
		f := e2e.NewFixture(t, v).WithTopics()
		f.DeliverAndStop(1)
		f.CreateLikeOutbox("another")

		configure := func() *config.Config {
			t.Helper()
			var environ []string
			for name, value := range f.Env {
				environ = append(environ, name+"="+value)
			}
			c, _, err := config.Load(environ)
			if err != nil {
				t.Fatal(err)
			}
			return c
		}
		store := wiring.New(configure()).NewStore(zap.NewNop())
		defer store.Close()
		saved, err := store.Load(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		serverFor := func(tables string) database.Ownership {
			t.Helper()
			f.Env["OUTBOXD_TABLES"] = tables
			c := configure()
			db, err := wiring.New(c).NewDatabase(nil, zap.NewNop())
			if err != nil {
				t.Fatal(err)
			}
			return db
		}
		expectMayCover := func(tables string, want bool) {
			t.Helper()
			got, err := serverFor(tables).MayCover(t.Context(), []source.Position{"damaged", saved.Position})
			if err != nil || !slices.Equal(got, []bool{false, want}) {
				t.Errorf("MayCover with %s = %v, %v; want [false %t]", tables, got, err, want)
			}
		}
		expectMayCover("another", false)
		expectMayCover("another,outbox", true)

		f.Exec("ALTER TABLE outbox RENAME TO events")
		expectMayCover("events", v.IsPostgres())
		if finder, ok := serverFor("events").(database.MySQL); ok {
			missing, err := finder.MissingTables(t.Context(), configure().Source.Database, []string{"another", "outbox"})
			if err != nil || !slices.Equal(missing, []string{"outbox"}) {
				t.Errorf("MissingTables = %v, %v; want [outbox]", missing, err)
			}
		}
	})
}
