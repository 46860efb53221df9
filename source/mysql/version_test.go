package mysql

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
)

func TestOldServerIsRefused(t *testing.T) {
	t.Parallel()
	for version, minimum := range map[string]string{
		"5.6.51": "MySQL 8.0", "5.7.44-log": "MySQL 8.0", "8.0.33": "", "9.6.0": "",
		"5.5.68-MariaDB": "MariaDB 10.5", "10.4.34-MariaDB-log": "MariaDB 10.5", "10.5.29-MariaDB": "", "10.11.13-MariaDB-log": "", "11.4.2-MariaDB": "",
	} {
		v := Server{version: version, MariaDB: strings.Contains(version, "MariaDB")}
		err := v.requireSupported()
		if minimum == "" && err != nil || minimum != "" && (!fault.Is(err, fault.CodeServerSetting) || !strings.Contains(err.Error(), "needs "+minimum)) {
			t.Errorf("%s: %v", version, err)
		}
	}
}
