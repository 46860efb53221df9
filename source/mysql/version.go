package mysql

import (
	"fmt"

	"github.com/outboxd/outboxd/fault"
)

// requireSupported refuses a server that is too old. MariaDB 10.5 is the first with binlog_row_metadata,
// the BINLOG MONITOR privilege, and prepared XA transactions in the binlog.
func (v *Server) requireSupported() error {
	var major, minor int
	n, _ := fmt.Sscanf(v.version, "%d.%d", &major, &minor)
	switch {
	case n < 2: // a vendor's own format
		return nil
	case v.MariaDB && (major < 10 || major == 10 && minor < 5):
		return fault.Config(fault.CodeServerSetting, "upgrade the server to MariaDB 10.11 or later", nil,
			"the server is MariaDB %d.%d; outboxd needs MariaDB 10.5 or later, and is tested with 10.11 or later", major, minor)
	case !v.MariaDB && major < 8:
		return fault.Config(fault.CodeServerSetting, "upgrade the server to MySQL 8.0 or later", nil,
			"the server is MySQL %s; outboxd needs MySQL 8.0 or later", v.version)
	}
	return nil
}
