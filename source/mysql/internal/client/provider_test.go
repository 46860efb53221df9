package client

import (
	"errors"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
)

func TestFixesMatchProvider(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, version, basedir, marker string
		set, log                       string // substrings of the fixes
	}{
		{"MySQL", "9.7.4", "/usr/", "", "SET PERSIST binlog_row_image = 'FULL'", "--log-bin"},
		{"MariaDB", "11.8.9-MariaDB-log", "/usr", "", "SET GLOBAL binlog_row_image = 'FULL'; -- and binlog_row_image = FULL under [mysqld]", "--log-bin"},
		{"RDS", "8.0.42", "/rdsdbbin/mysql-8.0.42.R1/", "", "DB parameter group", "--backup-retention-period"},
		{"RDS for MariaDB", "10.11.13-MariaDB-log", "/rdsdbbin/mariadb-10.11.13.R1/", "", "DB parameter group", "--backup-retention-period"},
		{"Aurora", "8.0.39", "/rdsdbbin/oscar-8.0.mysql_aurora.3.08.2/", "aurora_version", "DB cluster parameter group", "binlog_format to ROW"},
		{"Cloud SQL", "8.4.5-google", "/usr/", "", "--database-flags=binlog_row_image=full", "--enable-bin-log"},
		{"Azure", "8.0.42-azure", "/usr/", "", "--name binlog_row_image --value FULL", "Flexible Server"},
		{"Azure with a plain version", "8.0.21", "/usr/", "azure_server_name", "--name binlog_row_image --value FULL", "Flexible Server"},
	} {
		v := Server{Provider: detectProvider(c.version, c.basedir, map[string]string{c.marker: "set"}), MariaDB: strings.Contains(c.version, "MariaDB")}
		if text := v.SetVariable("binlog_row_image", "FULL").String(); !strings.Contains(text, c.set) {
			t.Errorf("%s: %s", c.name, text)
		}
		if text := v.enableBinlogFix().String(); !strings.Contains(text, c.log) {
			t.Errorf("%s: %s", c.name, text)
		}
	}
}

// The host names are only parsed.
func TestRecognizesAWSEndpoints(t *testing.T) {
	t.Parallel()
	for host, want := range map[string]struct{ proxy, writer bool }{
		"shop.proxy-c1x.us-east-1.rds.amazonaws.com":          {proxy: true},
		"ro.endpoint.proxy-c1x.us-east-1.rds.amazonaws.com":   {proxy: true},
		"shop.proxy-c1x.rds.cn-north-1.amazonaws.com.cn":      {proxy: true},
		"shop.cluster-c1x.eu-west-1.rds.amazonaws.com":        {writer: true},
		"shop.cluster-ro-c1x.eu-west-1.rds.amazonaws.com":     {},
		"shop.cluster-custom-c1x.eu-west-1.rds.amazonaws.com": {},
		"proxy-shop.c1x.eu-west-1.rds.amazonaws.com":          {},
		"db.proxy-1.example.com":                              {},
	} {
		addr := host + ":3306"
		if got := rdsProxyHost.MatchString(host); got != want.proxy {
			t.Errorf("%s is a proxy: %t", host, got)
		}
		if want.proxy {
			if name, _ := (&Session{Addr: addr}).Proxy(t.Context()); name != "RDS Proxy" {
				t.Errorf("%s is named %q", host, name)
			}
		}
		// A reader behind the cluster endpoint is retried, and any other is refused.
		if err := auroraReaderError(addr); errors.Is(err, errAuroraFailover) != want.writer || (fault.As(err) == nil) != want.writer {
			t.Errorf("a reader at %s: %v", host, err)
		}
	}
}

// Enforcement rejects some of an application's statements, so the operator must be able to find them first.
func TestGTIDStepsWarnBeforeEnforcing(t *testing.T) {
	steps := (&Server{gtidModeName: "OFF"}).EnableGTIDsFix().Fix
	if steps[0].String() != "SET PERSIST enforce_gtid_consistency = 'WARN';" || steps[2].String() != "SET PERSIST enforce_gtid_consistency = 'ON';" {
		t.Errorf("got %v", steps)
	}
}
