package mysql

import (
	"fmt"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
)

// This file explains the errors of a dump, which is a request for the binlog as a replica makes it. An error that needs
// an operator becomes a fault, which names the fix. Any other is retried.

// decodeError adds the position to a decoder's error, and turns it into a fault if a retry cannot help.
func (d *dump) decodeError(err error) error {
	if err == nil {
		return nil
	}
	return d.Decoder.Classify(fmt.Errorf("read the binlog after %s: %w", d.Decoder.Progress().Committed, err))
}

// errSameServerID is MariaDB's ER_SLAVE_SAME_ID: another replica has connected with this one's server ID. MySQL needs
// no such case, because it distinguishes replicas by a UUID, which is new for each dump.
const errSameServerID = 4052

// serverError converts the errors that a retry cannot fix into faults.
func (d *dump) serverError(err error) error {
	if d.server.MariaDB && client.IsTruncatedBinlog(err) { // MySQL repairs such a file during recovery
		const fix = "Rows committed just before the crash may be missing from the binlog: " + position.FixRecover
		file := d.Decoder.Progress().Read.File
		return fault.Position(fault.CodePositionLost, fix, err,
			"binlog %s ends in the middle of an event: the server crashed while writing it", file)
	}
	if modeErr := gtidModeError(&d.server, err); modeErr != nil {
		return modeErr
	}

	switch client.ErrorCode(err) {
	case mysql.ER_MASTER_FATAL_ERROR_READING_BINLOG:
		return d.Decoder.Classify(err)
	case errSameServerID:
		// If the lease is lost, the other replica is the instance that took over, and nothing is misconfigured.
		if d.HoldsLease != nil && d.HoldsLease() {
			const fix = "change one of the IDs: OUTBOXD_MYSQL_SERVER_ID here, or server_id on the replica; by default outboxd derives its ID from OUTBOXD_NAME and the source URL"
			return fault.Config(fault.CodeServerID, fix, err,
				"another replica has connected with the same server ID, and the server allows only one of them")
		}
	}
	return client.Explain(err)
}

// gtidModeError returns a fault if the server refuses to send transactions that do not match its current gtid_mode,
// and otherwise nil. Only the message identifies this error.
func gtidModeError(server *client.Server, err error) error {
	refusals := [...]struct{ message, mode, preposition string }{
		{"Cannot replicate anonymous transaction when @@GLOBAL.GTID_MODE = ON", "ON", "without"},
		{"Cannot replicate GTID-transaction when @@GLOBAL.GTID_MODE = OFF", "OFF", "with"},
	}
	for _, c := range refusals {
		if !strings.Contains(err.Error(), c.message) {
			continue
		}
		fix := fmt.Sprintf("SET GLOBAL gtid_mode = %s_PERMISSIVE; when outboxd has published an event committed after that change: SET GLOBAL gtid_mode = %[1]s", c.mode)
		switch {
		case server.Provider.IsAWS():
			fix = server.SetVariable("gtid_mode", c.mode+"_PERMISSIVE") +
				"; when outboxd has published an event committed after that change, set it to " + c.mode + " again"
		case server.Provider != client.ProviderSelfManaged:
			fix = string(server.Provider) + " does not allow changing gtid_mode back, so " + position.FixStartOver
		}
		return fault.Config(fault.CodeServerSetting, fix, err,
			"the binlog has transactions %s GTIDs at the checkpoint, and the server does not send them while gtid_mode is %s", c.preposition, c.mode)
	}
	return nil
}
