package admin

import (
	"errors"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
)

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
