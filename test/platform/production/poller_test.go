package production

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// A team switches from its poller to a production pair and back, with only the commands of the manual and the settings
// that check prints. The application keeps writing, and its consumer notices nothing.
//
//test:tier nightly
func TestSwitchFromAPoller(t *testing.T) {
	t.Parallel()
	for _, team := range teams {
		t.Run(team.service, func(t *testing.T) {
			t.Parallel()
			m := newMigration(t, team)
			poller := m.startPoller()
			stopWriting := m.startWriting()
			m.awaitProgress()

			t.Log("Preparing, while the poller runs")
			m.prepareKafka()
			m.expectNoWildcardACL()
			m.expectAdviceAtFirstStart()
			m.followCheck()

			t.Log("The switch")
			poller.Stop(t)
			m.awaitWritten()
			m.firstStart()
			m.pair.expectHealthy()

			t.Log("The clean-up job, and then an outage that outlasts the log")
			m.cleanUp()
			m.stopBoth()
			m.awaitWritten()
			m.db.LosePosition(t)
			m.awaitWritten()
			m.pair.recoverUnattended()
			m.awaitProgress()
			m.pair.expectHealthy()

			t.Log("Going back")
			m.stopBoth()
			m.awaitWritten()
			m.run(m.guide.Blocks(t, "Going back", "sh")[0], nil)
			poller = m.startPoller()
			m.awaitProgress()

			t.Log("The second switch")
			poller.Stop(t)
			m.awaitWritten()
			m.set("OUTBOXD_START=" + harness.DatedSnapshot + "\n")
			m.firstStart()
			stopWriting()
			m.expectEachEventOnce()

			t.Log("Resending an event")
			m.resend()

			t.Log("A deployment starts the poller again")
			m.stopReturningPoller()
		})
	}
}

const oldRows = 20_000 // their records have expired

// migration has the steps of the test.
type migration struct {
	*shop
	pair  *pair
	guide harness.Page
}

// newMigration prepares the database of a team whose poller has been at work for weeks.
func newMigration(t *testing.T, team team) migration {
	t.Helper()
	guide := harness.ReadPage(t, "migrate/polling-relay.md")
	_, intro, _ := strings.Cut(string(guide), "```sql\n")
	grant, _, _ := strings.Cut(intro, "\n")
	site := newSiteWith(t, team.service, team.table,
		"outbox.event.{aggregate_type}", "{event_type}",
		"outbox.event.order,outbox.event.invoice", strings.Join(shopTopics, ","),
		"--topic outbox.event.order", "--topic "+shopTopics[0],
		"OUTBOXD_PURGE_AFTER=5d\n", "",
		"GRANT SELECT, DELETE ON outbox TO outboxd;", grant,
		"GRANT SELECT, DELETE ON shop.outbox TO outboxd;", grant)
	for _, topic := range shopTopics {
		harness.CreateTopic(t, topic, shopPartitions, nil)
	}
	s := &shop{site: site, team: team, late: map[shopEvent]bool{}, consumer: harness.NewRecordingTail(t, checker.Uncommitted, shopPartitions, shopTopics...)}

	s.addHistory(oldRows, 20)
	s.exec("UPDATE outbox SET " + team.setSent + " WHERE NOT " + team.failed)
	s.first = s.written()
	s.addHistory(3000, 1)
	return migration{shop: s, pair: &pair{site: site}, guide: guide}
}

func (m migration) expectNoWildcardACL() {
	m.t.Helper()
	if script := m.read(m.path("kafka-setup.sh")); strings.Contains(script, "*") || !strings.Contains(script, "--topic "+shopTopics[2]) {
		m.t.Errorf("the ACLs are not those of the named topics:\n%s", script)
	}
}

// output runs a command, and returns all that it printed.
func (m migration) output(line string, env map[string]string) string {
	m.t.Helper()
	p := m.command(harness.BinaryPath(m.t), line, env)
	p.Wait(m.t)
	return p.Stdout() + p.Log()
}

// expectAdviceAtFirstStart starts outboxd too early, and without a choice for the existing rows.
func (m migration) expectAdviceAtFirstStart() {
	m.t.Helper()
	out := m.output("outboxd run --env-file outboxd.env", map[string]string{"OUTBOXD_START": "auto", "OUTBOXD_ON_STOP": "exit", "OUTBOXD_COLUMN_AGGREGATE_ID": "id"})
	for _, want := range []string{"OUTBOXD_SNAPSHOT_WHERE=", "OUTBOXD_MARK_DELIVERED="} {
		expect.Contains(m.t, "the refusal of a first start", out, want)
	}
}

var printedSetting = regexp.MustCompile(`(?m)^ +(OUTBOXD_\w+=.*\n)`)

// followCheck does what check prints, until it has no warning.
func (m migration) followCheck() {
	m.t.Helper()
	const mostRounds = 4
	for range mostRounds {
		out := m.output(m.guide.Blocks(m.t, "What check finds", "sh")[0], nil)
		m.t.Log(out[max(0, strings.Index(out, "WARN")):])
		require.Equal(m.t, "check shows a payload", strings.Contains(out, "bar"), false)
		if !strings.Contains(out, "WARN") && !strings.Contains(out, "FAIL") {
			expect.Contains(m.t, "check's output", out, "consumers would get the same records as from the poller")
			return
		}
		for _, setting := range printedSetting.FindAllStringSubmatch(out, -1) {
			m.set(setting[1])
		}
		if strings.Contains(out, "polling-relay.md#the-key") {
			m.exec(m.guide.Blocks(m.t, "The key", "sql")[0])
		}
		if strings.Contains(out, "polling-relay.md#headers") {
			m.set(m.guide.Blocks(m.t, "Headers", "ini")[0])
		}
	}
	m.t.Fatalf("check still warns after %d rounds", mostRounds)
}

// firstStart follows the production page's sections First start and Standby.
func (m migration) firstStart() {
	m.t.Helper()
	first := m.start(harness.BinaryPath(m.t), nil)
	first.WaitActive(m.t)
	m.awaitProgress()
	m.passLastDay()
	m.expectNoWarning(first, "the first start leaves out existing rows, which will not be published")
	m.stop(first)
	m.pair.startBoth(harness.BinaryPath(m.t))
	m.pair.awaitRoles()
	m.awaitProgress()
}

func (m migration) stopBoth() {
	m.t.Helper()
	m.stop(m.pair.standby)
	m.stop(m.pair.active)
}

// cleanUp runs the page's job. It deletes the poller's old rows, and the failed ones that outboxd has published.
func (m migration) cleanUp() {
	m.t.Helper()
	const old = "SELECT count(*) FROM outbox WHERE created_at < now() - INTERVAL '7' DAY"
	require.Equal(m.t, "old rows", m.number(old), oldRows)
	m.exec(strings.Replace(m.guide.Blocks(m.t, "The clean-up job", "sql")[0], "status = 'processed'", m.sent, 1))
	expect.Equal(m.t, "old rows after the job", m.number(old), 0)
	m.awaitProgress()
}

// resend sets the last row back to pending, which sends nothing, and then replays it.
func (m migration) resend() {
	m.t.Helper()
	id := m.number("SELECT max(id) FROM outbox")
	m.exec(fmt.Sprintf("UPDATE outbox SET %s WHERE id = %d", m.setNew, id))
	m.stopBoth()
	m.pair.startBoth(harness.BinaryPath(m.t))
	m.pair.awaitRoles()
	m.expectEachEventOnce() // none, although the row is marked again

	m.run(strings.Replace(m.guide.Blocks(m.t, "Resending an event", "sh")[0], "42", fmt.Sprint(id), 1)+" --yes", nil)
	m.first--
	m.expectEachEventOnce()
}

// stopReturningPoller waits for the warning about a second poller, applies its fix, and expects no more repeats.
func (m migration) stopReturningPoller() {
	m.t.Helper()
	const warning = "something else marks new rows as sent"
	poller, stopWriting := m.startPoller(), m.startWriting()
	m.pair.active.WaitLog(m.t, warning, 0)
	status := m.output(m.page.Blocks(m.t, "First start", "sh")[1], map[string]string{"OUTBOXD_HTTP_ADDR": strings.TrimPrefix(m.pair.active.HTTP, "http://")})
	expect.Contains(m.t, "the status", status, warning)

	poller.Stop(m.t)
	m.awaitProgress()
	stopWriting()
	m.awaitMarked()
	m.consumer.WaitRecords(m.t, len(harness.Records(m.t, shopTopics...)))
	expect.AtLeast(m.t, "records beside the poller", len(m.consumer.Take()), int(m.written()-m.first)+1)
	m.first = m.written()
	require.NoError(m.t, "write events", m.insert(m.t.Context(), 100, true))
	m.expectEachEventOnce()
}
