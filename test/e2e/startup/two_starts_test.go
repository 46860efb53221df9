package startup

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// existingRows is more than check samples. In their middle is one further row, with a topic of its own.
const existingRows = 2500

// newcomer has never opened the manual. All that they know is that this is the first start, and that the existing rows
// should be published.
type newcomer struct {
	*e2e.Fixture
	envFile string
	chosen  []string // the variables that they have added
}

// newNewcomer creates the application's user and table. The table's name needs quotes, and its rows need a sort order:
// their ids are random, and they all have one time.
func newNewcomer(t *testing.T, v e2e.Variant) *newcomer {
	v.Store = e2e.InTopic
	f := e2e.NewFixture(t, v)
	harness.DeleteTopicsLater(t, f.Topics...)
	f.Exec("DROP TABLE outbox")
	user := e2e.DatabaseName(f.DB)
	const columns = "id varchar(36) PRIMARY KEY, aggregate_type text, aggregate_id varchar(20), payload text, created_at timestamp NOT NULL"
	table := "`Order Events`"
	if f.IsPostgres() {
		table = `"Order Events"`
		f.Exec(fmt.Sprintf("CREATE ROLE %[1]s LOGIN PASSWORD '%[1]s-pw'", user))
		t.Cleanup(func() {
			_, _ = f.DB.SQL().Exec(fmt.Sprintf("REASSIGN OWNED BY %[1]s TO cdc; DROP OWNED BY %[1]s; DROP ROLE %[1]s", user))
		})
		f.Exec(fmt.Sprintf(`CREATE TABLE %s (%s, "Seq No" bigserial); ALTER TABLE %[1]s OWNER TO %[3]s`, table, columns, user))
		f.Env["OUTBOXD_SOURCE_URL"] = f.DB.URL(user)
	} else {
		f.Exec("REVOKE ALL PRIVILEGES, GRANT OPTION FROM " + user)
		f.Exec(fmt.Sprintf("GRANT ALL ON %[1]s.* TO %[1]s", user))
		f.Exec(fmt.Sprintf("CREATE TABLE %s (%s, `Seq No` bigint AUTO_INCREMENT UNIQUE)", table, columns))
	}
	var rows []string
	for i := range existingRows {
		rows = append(rows, fmt.Sprintf("(md5('%d'), '%s', 'a%d', '%[1]d', '2026-01-01')", i, f.Types[0], i%6))
	}
	rows = slices.Insert(rows, existingRows/2, fmt.Sprintf("('80', '%s', 'rare', 'once', '2026-01-01')", f.Types[1]))
	f.Exec("INSERT INTO " + table + " (id, aggregate_type, aggregate_id, payload, created_at) VALUES " + strings.Join(rows, ", "))

	n := &newcomer{Fixture: f, envFile: filepath.Join(f.Dir, "outboxd.env")}
	n.save("# The connections are in the environment.")
	return n
}

// save adds a line to the env file.
func (n *newcomer) save(line string) {
	old, _ := os.ReadFile(n.envFile) // it is absent at first
	if err := os.WriteFile(n.envFile, fmt.Appendln(old, line), 0o600); err != nil {
		n.T.Fatal(err)
	}
}

var adviceToSet = regexp.MustCompile(`[Ss]et ((OUTBOXD_\w+)=(?:'[^']*'|[\w:-]*\w))`)

// apply takes the first way forward of each problem: the first value of each variable, and the first command. It deals
// with the failures first.
func (n *newcomer) apply(problems []e2e.CheckLine) {
	slices.SortStableFunc(problems, func(a, b e2e.CheckLine) int { return cmp.Compare(a.Status, b.Status) }) // FAIL, WARN
	for _, problem := range problems {
		for _, m := range adviceToSet.FindAllStringSubmatch(problem.Fix, -1) {
			if m[2] != "OUTBOXD_NAME" && !slices.Contains(n.chosen, m[2]) { // they have renamed no table
				configtest.Pasted(n.T, m[1])
				n.save(m[1])
				n.chosen = append(n.chosen, m[2])
			}
		}
		if len(problem.Commands) > 0 && !strings.HasPrefix(problem.Commands[0], "outboxd recover") { // nor lost a checkpoint
			n.Paste(problem.Commands[0])
		}
	}
}

//test:tier nightly=mariadb
func TestSecondStartPublishes(t *testing.T) {
	e2e.EachParallel(t, e2e.VariantsOn(0, "postgres", "mysql", "mariadb"), func(t *testing.T, v e2e.Variant) {
		n := newNewcomer(t, v)
		first := n.RunProcess(2, "run", "--env-file", n.envFile)
		next := strings.Fields(strings.Trim(e2e.PrintedFix(t, first, "`outboxd check[^`]*`"), "`"))
		if want := []string{"outboxd", "check", "--env-file", n.envFile}; !slices.Equal(next, want) {
			t.Fatalf("the first start leads to %q, want %q", next, want)
		}

		var reports string
		for round := 1; ; round++ {
			check := harness.Start(t, n.CommandWithArgs(next[1:]...))
			passed := check.Wait(t) == 0
			reports += check.Stdout()
			t.Logf("round %d:\n%s", round, check.Stdout())
			if passed {
				break
			}
			if round == 3 {
				t.Fatal("the third check still fails")
			}
			n.apply(e2e.ParseCheck(check.Stdout()))
		}
		e2e.RequireText(t, reports, "OUTBOXD_START=snapshot:", true)
		e2e.RequireText(t, reports, "OUTBOXD_START=resume", false)

		second := harness.Start(t, n.CommandWithArgs("run", "--env-file", n.envFile))
		harness.Eventually(t, "the rare topic exists", func() bool { return harness.TopicExists(t, n.Topics[1]) })
		harness.NewTail(t, n.Topics...).WaitRecords(t, existingRows+1)
		harness.Eventually(t, "outboxd is ready", func() bool { return e2e.IsReady(second, "/readyz") })
		second.Stop(t)
		n.requireRowsInOrder()

		// Once the last day has passed, a restart works, and a lost checkpoint is noticed.
		n.save("OUTBOXD_START=" + harness.ExpiredSnapshot)
		n.RunProcess(0, next[1:]...)
		if !v.IsPostgres() { // there, it continues from the slot
			harness.DeleteTopic(t, n.CheckpointTopic())
			e2e.RequireExit(t, harness.Start(t, n.CommandWithArgs("run", "--env-file", n.envFile)), 3, "position_lost", "has expired")
		}
	})
}

// requireRowsInOrder requires one record for each existing row, in order within its aggregate.
func (n *newcomer) requireRowsInOrder() {
	got, want := map[string]string{}, map[string]string{"rare": " once"}
	for _, r := range harness.Records(n.T, n.Topics...) {
		got[string(r.Key)] += " " + string(r.Value)
	}
	for i := range existingRows {
		want[fmt.Sprint("a", i%6)] += fmt.Sprint(" ", i)
	}
	if !maps.Equal(got, want) {
		n.T.Errorf("published %v, want %v", got, want)
	}
}
