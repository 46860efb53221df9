package admin

import (
	"errors"
	"strings"
	"testing"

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
			if r.Status == preflight.StatusOK {
				continue
			}
			ids = append(ids, r.ID)
			if steps := r.ShownFix().Fix; len(r.FixLines()) == 0 || (len(steps) > 0) != c.steps {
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
		"not set":    {"", nil, preflight.StatusWarn, call},
		"unreadable": {"", errors.New("denied"), preflight.StatusWarn, "GRANT SELECT ON mysql.rds_configuration"},
		"short":      {"12", nil, preflight.StatusWarn, call},
		"long":       {"168", nil, preflight.StatusOK, ""},
	} {
		r := rdsRetention(&client.Server{Provider: client.ProviderRDS}, c.hours, c.err)
		if r.Status != c.want || r.Found == "" || (r.Status == preflight.StatusWarn) != (r.FixLines() != nil) || !strings.Contains(strings.Join(r.FixLines(), " "), c.fix) {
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
		{client.ProviderSelfManaged, "0", preflight.StatusOK}, {client.ProviderSelfManaged, "3600", preflight.StatusWarn}, {client.ProviderSelfManaged, "2592000", preflight.StatusOK}, {client.ProviderSelfManaged, "", preflight.StatusWarn},
		{client.ProviderCloudSQL, "3600", preflight.StatusWarn}, {client.ProviderAzure, "0", preflight.StatusWarn}, {client.ProviderAzure, "604800", preflight.StatusOK},
	} {
		v := client.Server{Provider: c.provider}
		if r := serverRetention(&v, c.seconds, nil); r.Status != c.want || r.Found == "" || (r.Status == preflight.StatusWarn) != (r.FixLines() != nil) {
			t.Errorf("%s, %q: %+v", c.provider, c.seconds, r)
		}
	}
}
