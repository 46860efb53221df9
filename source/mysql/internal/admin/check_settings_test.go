package admin

import (
	"errors"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/contract/finding"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
)

func TestAdviceForProductionIsOneLine(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		provider  client.Provider
		wantsFile bool
		warnings  string
		steps     bool // in the text
	}{
		{client.ProviderSelfManaged, false, "mysql.row_metadata mysql.gtid", false},
		{client.ProviderSelfManaged, true, "mysql.row_metadata", false},
		{client.ProviderRDS, false, "mysql.row_metadata mysql.gtid", true},
	} {
		defaults := &client.Server{Provider: c.provider, RowImage: "FULL", RowMetadata: "MINIMAL"}
		var ids []string
		for _, r := range checkSettings(defaults, c.wantsFile) {
			if r.Status == preflight.OK {
				continue
			}
			ids = append(ids, r.ID)
			if steps := finding.Fix(r).Steps; len(r.Fix) == 0 || (len(steps) > 0) != c.steps {
				t.Errorf("%+v: %s has the fix %q and the steps %v", c, r.ID, r.Fix, steps)
			}
		}
		if got := strings.Join(ids, " "); got != c.warnings {
			t.Errorf("%+v: the warnings are %s", c, got)
		}
	}
}

func TestWarnsOfShortRDSRetention(t *testing.T) {
	t.Parallel()
	const call = "CALL mysql.rds_set_configuration('binlog retention hours', 168)"
	for name, c := range map[string]struct {
		hours string
		err   error
		want  preflight.Status
		fix   string
	}{
		"not set":    {"", nil, preflight.Warn, call},
		"unreadable": {"", errors.New("denied"), preflight.Warn, "GRANT SELECT ON mysql.rds_configuration"},
		"short":      {"12", nil, preflight.Warn, call},
		"long":       {"168", nil, preflight.OK, ""},
	} {
		r := rdsRetention(&client.Server{Provider: client.ProviderRDS}, c.hours, c.err)
		if r.Status != c.want || r.Found == "" || (r.Status == preflight.Warn) != (r.Fix != nil) || !strings.Contains(strings.Join(r.Fix, " "), c.fix) {
			t.Errorf("%s: %+v", name, r)
		}
	}
}

// The meaning of binlog_expire_logs_seconds depends on the provider.
func TestWarnsOfShortRetention(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		provider client.Provider
		seconds  string
		want     preflight.Status
	}{
		{client.ProviderSelfManaged, "0", preflight.OK}, {client.ProviderSelfManaged, "3600", preflight.Warn}, {client.ProviderSelfManaged, "2592000", preflight.OK}, {client.ProviderSelfManaged, "", preflight.Warn},
		{client.ProviderCloudSQL, "3600", preflight.Warn}, {client.ProviderAzure, "0", preflight.Warn}, {client.ProviderAzure, "604800", preflight.OK},
	} {
		v := client.Server{Provider: c.provider}
		if r := serverRetention(&v, c.seconds, nil); r.Status != c.want || r.Found == "" || (r.Status == preflight.Warn) != (r.Fix != nil) {
			t.Errorf("%s, %q: %+v", c.provider, c.seconds, r)
		}
	}
}
