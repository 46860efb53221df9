// Package prometheus runs the dashboard's queries and the alert rules on a Prometheus server that scrapes outboxd.
package prometheus

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }

// Each query has a result while a connector has everything that the dashboard shows: traffic, a standby, a parked
// event, a broker's restart, an open transaction and a log that grows towards its limit.
func TestDashboardAndRulesOnPrometheus(t *testing.T) {
	harness.Exclusive(t, "kafka")
	f := e2e.NewFixture(t, e2e.Variant{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain}).WithName().WithLimitedTopics()
	f.WithDeadLetter()
	f.ResetSystemLater()
	f.Exec("ALTER SYSTEM SET max_slot_wal_keep_size = '1GB'")
	f.Exec("SELECT pg_reload_conf()")
	active := f.StartActive()
	standby := f.Start("OUTBOXD_HTTP_ADDR=" + harness.FreeAddr(t))
	standby.WaitReady(t)
	server := startPrometheus(t, active, standby)

	f.CommitOversized()
	open := f.InsertUncommitted() // the slot keeps the log from here on
	defer func() { _ = open.Rollback() }()
	l := f.StartLoad(50)
	f.WaitRecords(20)
	harness.Ctl(t, "kill", "kafka")
	harness.Ctl(t, "start", "kafka")
	f.WaitResumed()

	board := readDashboard(t)
	name := f.Env["OUTBOXD_NAME"]
	variable := regexp.MustCompile(`^label_values\((\w+), (\w+)\)$`).FindStringSubmatch(board.Templating.List[1].Definition)
	harness.Eventually(t, "the connector is a value of the dashboard's variable", func() bool {
		var values []string
		server.get(t, "label/"+variable[2]+"/values", url.Values{"match[]": {variable[1]}}, &values)
		return slices.Equal(values, []string{name})
	})

	variables := strings.NewReplacer("$name", name, "$__rate_interval", "30m")
	for _, panel := range board.Panels {
		for _, target := range panel.Targets {
			var found []series
			harness.Eventually(t, fmt.Sprintf("panel %q has a number for %s", panel.Title, target.Expr), func() bool {
				found = server.query(t, variables.Replace(target.Expr))
				return slices.ContainsFunc(found, func(s series) bool { return s.Value[1] != "NaN" })
			})
			for _, label := range regexp.MustCompile(`\{\{(\w+)\}\}`).FindAllStringSubmatch(target.LegendFormat, -1) {
				if found[0].Metric[label[1]] == "" {
					t.Errorf("panel %q: the legend has %s, but the series is %v", panel.Title, label[0], found[0].Metric)
				}
			}
			// A reason's series begins with its first occurrence, which increase() alone would miss.
			if strings.Contains(target.LegendFormat, "{{reason}}") && found[0].Value[1] == "0" {
				t.Errorf("panel %q shows nothing for %v", panel.Title, found[0].Metric)
			}
			if panel.Type == "stat" && panel.Title != "Lag" && found[0].Value[1] != "1" {
				t.Errorf("panel %q shows %v, want 1", panel.Title, found[0].Value[1])
			}
		}
	}
	f.StopLoad(l)

	harness.Eventually(t, "the parked event raises its alert", func() bool {
		return len(server.query(t, `ALERTS{alertname="OutboxdParked", name="`+name+`"}`)) > 0
	})
	if failed := server.query(t, `prometheus_rule_evaluation_failures_total > 0`); len(failed) > 0 {
		t.Errorf("alert rules could not be evaluated: %v", failed)
	}
	if len(server.query(t, `prometheus_rule_evaluations_total > 0`)) == 0 {
		t.Error("Prometheus has not counted any evaluation of a rule")
	}
}

type dashboard struct {
	Templating struct{ List []struct{ Definition string } }
	Panels     []struct {
		Title, Type string
		Targets     []struct{ Expr, LegendFormat string }
	}
}

func readDashboard(t *testing.T) (d dashboard) {
	t.Helper()
	data, err := os.ReadFile(e2e.Root + "/deploy/grafana/outboxd.json")
	if err == nil {
		err = json.Unmarshal(data, &d)
	}
	if err != nil || len(d.Panels) == 0 {
		t.Fatalf("the dashboard has %d panels: %v", len(d.Panels), err)
	}
	return d
}

// prometheus is the address of a server.
type prometheus string

// startPrometheus starts a server that scrapes the instances and itself, and has the alert rules.
func startPrometheus(t *testing.T, instances ...*harness.Process) prometheus {
	t.Helper()
	program := strings.TrimSpace(harness.Output(t, harness.RequireEnv(t, "OUTBOXD_TEST_CTL"), "tool", "prometheus"))
	rules, err := filepath.Abs(e2e.Root + "/deploy/prometheus/rules.yml")
	if err != nil {
		t.Fatal(err)
	}
	address, dir := harness.FreeAddr(t), t.TempDir()
	targets := []string{address}
	for _, p := range instances {
		targets = append(targets, strings.TrimPrefix(p.HTTP, "http://"))
	}
	config := fmt.Sprintf(`global: {scrape_interval: 1s, evaluation_interval: 1s}
rule_files: [%q]
scrape_configs: [{job_name: outboxd, static_configs: [{targets: ['%s']}]}]
`, rules, strings.Join(targets, "', '"))
	if err := os.WriteFile(filepath.Join(dir, "prometheus.yml"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}

	var log strings.Builder
	cmd := exec.CommandContext(t.Context(), program, "--config.file=prometheus.yml", "--storage.tsdb.path=data", "--web.listen-address="+address)
	cmd.Dir, cmd.Stderr = dir, &log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Wait() // the test's context has killed it
		if t.Failed() {
			t.Logf("log of Prometheus:\n%s", &log)
		}
	})
	harness.Eventually(t, "Prometheus is ready", func() bool {
		response, err := http.Get("http://" + address + "/-/ready")
		if err != nil {
			return false
		}
		defer response.Body.Close()
		return response.StatusCode == http.StatusOK
	})
	return prometheus(address)
}

type series struct {
	Metric map[string]string
	Value  [2]any // the time, and the number as text
}

func (p prometheus) query(t *testing.T, expression string) []series {
	t.Helper()
	var data struct{ Result []series }
	p.get(t, "query", url.Values{"query": {expression}}, &data)
	return data.Result
}

// get calls the HTTP API. An error or a warning fails the test.
func (p prometheus) get(t *testing.T, path string, parameters url.Values, data any) {
	t.Helper()
	response, err := http.Get("http://" + string(p) + "/api/v1/" + path + "?" + parameters.Encode())
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	answer := struct {
		Data     any
		Error    string
		Warnings []string
	}{Data: data}
	if err := json.NewDecoder(response.Body).Decode(&answer); err != nil || answer.Error != "" || len(answer.Warnings) > 0 {
		t.Fatalf("%v: %v %s %q", parameters, err, answer.Error, answer.Warnings)
	}
}
