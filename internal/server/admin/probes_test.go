package admin

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/contract/tenant"
	"github.com/outboxd/outboxd/internal/delivery/evidence"
	"github.com/outboxd/outboxd/internal/pipeline"
)

func TestUnlistedHostGetsMetricsAndVerdicts(t *testing.T) {
	t.Parallel()
	healthy := pipeline.Status{State: pipeline.Active, Since: now}
	failing := pipeline.Status{State: pipeline.Waiting, Err: errors.New("db.internal is down")}
	for _, tt := range []struct {
		status pipeline.Status
		target string
		code   int
		body   string
	}{
		{healthy, "/metrics", 200, "metrics here"},
		{healthy, "/livez", 200, `{ "live": true }`},
		{healthy, "/readyz", 200, `{ "ready": true }`},
		{healthy, "/readyz?role=active", 200, `{ "ready": true }`},
		{failing, "/readyz", 503, `{ "ready": false }`},
	} {
		rec := send(newServer(Instance{Status: tt.status}), "GET", "outboxd:8080", tt.target)
		if rec.Code != tt.code {
			t.Errorf("%s while %s: code %d, want %d", tt.target, tt.status.State, rec.Code, tt.code)
		}
		if body := oneLine(rec.Body.String()); body != tt.body {
			t.Errorf("%s while %s: body %s, want %s", tt.target, tt.status.State, body, tt.body)
		}
	}
	for _, target := range []string{"/", "/status", "/events", "/actions/pause"} {
		if rec := send(newServer(Instance{Status: healthy}), "GET", "outboxd:8080", target); rec.Code != 403 {
			t.Errorf("%s: code %d, want 403", target, rec.Code)
		}
	}
}

func TestRolloutIgnoresOnlyConditionsOfTheData(t *testing.T) {
	t.Parallel()
	table := []string{"shop.more"}
	tenants := []tenant.Problem{{Table: "shop.more", Found: "no payload column"}}
	noGrant := fault.Config(fault.CodeGrantMissing, "GRANT SELECT", nil, "the role may not read the table")
	for name, tt := range map[string]struct {
		status         pipeline.Status
		plain, rollout int
		mentions       string
	}{
		"waiting tenant":   {pipeline.Status{State: pipeline.Active, Since: now, Tenants: tenants, Uncaptured: table}, 503, 200, "no payload column"},
		"unpublished rows": {pipeline.Status{State: pipeline.Active, Since: now, Unpublished: evidence.Unpublished{Tables: table}}, 503, 200, "shop.more"},
		"adding a table":   {pipeline.Status{State: pipeline.Active, Since: now, Uncaptured: table}, 503, 200, "shop.more"},

		"paused with a new table":    {pipeline.Status{State: pipeline.Paused, Uncaptured: table}, 503, 200, "shop.more"},
		"standby with a new table":   {pipeline.Status{State: pipeline.Standby, Uncaptured: table}, 200, 200, "shop.more"},
		"standby without a position": {pipeline.Status{State: pipeline.Standby, PositionErr: errors.New("no slot")}, 503, 200, "no slot"},
		"standby that lacks a grant": {pipeline.Status{State: pipeline.Standby, TakeoverErr: noGrant, Uncaptured: table}, 503, 503, "may not read"},
		"standby not yet checked":    {pipeline.Status{State: pipeline.Standby, TakeoverErr: errors.New("no broker")}, 503, 503, "no broker"},

		"recovery without a position": {pipeline.Status{State: pipeline.Recovering, Recovery: pipeline.RecoveryProgress{AdvancedAt: now}}, 503, 200, "not captured"},
		"recovery with a position":    {pipeline.Status{State: pipeline.Recovering, Recovery: pipeline.RecoveryProgress{AdvancedAt: now, Captured: true}}, 200, 200, "lost position"},

		"stalled beside a tenant": {pipeline.Status{State: pipeline.Active, Since: ago(time.Hour), Tenants: tenants}, 503, 503, "data from the source"},
		"held":                    {pipeline.Status{State: pipeline.Held, Err: errors.New("rejected")}, 503, 503, "rejected"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newServer(Instance{Status: tt.status})
			plain := send(s, "GET", "localhost", "/readyz")
			if plain.Code != tt.plain {
				t.Errorf("/readyz: code %d, want %d", plain.Code, tt.plain)
			}
			if !strings.Contains(plain.Body.String(), tt.mentions) {
				t.Errorf("/readyz does not mention %q: %s", tt.mentions, plain.Body)
			}
			if sentence := s.currentStatus().Sentence; !strings.Contains(sentence, tt.mentions) {
				t.Errorf("the status does not mention %q: %s", tt.mentions, sentence)
			}
			if code := send(s, "GET", "localhost", "/readyz?for=rollout").Code; code != tt.rollout {
				t.Errorf("/readyz?for=rollout: code %d, want %d", code, tt.rollout)
			}
		})
	}
	if code := send(newServer(Instance{}), "GET", "localhost", "/readyz?for=rolout").Code; code != 400 {
		t.Errorf("a misspelled value: code %d, want 400", code)
	}
}
