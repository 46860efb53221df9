package fixes

import (
	"strings"
	"testing"
)

func TestDetect(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		host, matches, want string
		pooler              bool
	}{
		{"shop.c1x.eu-west-1.rds.amazonaws.com", "", "Amazon RDS", false},
		{"proxy-logs.c1x.eu-west-1.rds.amazonaws.com", "", "Amazon RDS", false},
		{"shop.proxy-c1x.eu-west-1.rds.amazonaws.com", "", "Amazon RDS", true},
		{"shop.cluster-c1x.eu-west-1.rds.amazonaws.com", "Amazon Aurora,Amazon RDS", "Amazon Aurora", false},
		{"127.0.0.1", "Amazon Aurora,Amazon RDS", "Amazon Aurora", false},
		{"/cloudsql/project:region:shop", "", "Cloud SQL", false},
		{"Shop.Postgres.Database.Azure.com", "", "Azure Database for PostgreSQL", false},
		{"ep-a-1.eu-central-1.aws.neon.tech", "Amazon RDS,Neon", "Neon", false},
		{"ep-a-1-pooler.eu-central-1.aws.neon.tech", "", "Neon", true},
		{"db.abc.supabase.co", "", "Supabase", false},
		{"aws-0-eu-west-1.pooler.supabase.com", "", "Supabase", true},
		{"shop-pooler.internal", "", "", false},
	} {
		if got := DetectProvider(c.host, c.matches).Name; got != c.want || IsPooler(c.host) != c.pooler {
			t.Errorf("%s with %q: provider %q, pooler %t", c.host, c.matches, got, IsPooler(c.host))
		}
	}
}

func TestFixesNeedNoSuperuser(t *testing.T) {
	t.Parallel()
	for _, p := range providers {
		for i, fix := range []string{
			p.SetAndRestart("wal_level", "logical").String(), p.SetAndRestart("max_wal_senders", "20").String(),
			p.Set("max_slot_wal_keep_size", "10240").String(), p.Raise("max_slot_wal_keep_size").String(),
			p.GrantReplication("relay").String(), p.BypassRowSecurity("relay").String(), p.AccessRules(), p.Network, p.Direct, p.SlotLoss,
		} {
			for _, unusable := range []string{"ALTER SYSTEM", "a superuser", "pg_hba", "%!", "As :"} {
				if fix == "" || strings.Contains(fix, unusable) {
					t.Errorf("%s, fix %d: %q", p.Name, i, fix)
				}
			}
		}
	}
}
