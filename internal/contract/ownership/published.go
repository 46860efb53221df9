package ownership

import "github.com/outboxd/outboxd/fault"

// TemporaryName returns the name under which `outboxd dev` takes its lease and labels its sessions. No connector can
// have it, because OUTBOXD_NAME allows no slash.
func TemporaryName(connector string) string { return "dev/" + connector }

// Published returns the fault with which `outboxd dev` refuses a table. evidence is a clause that says what shows the
// other connector.
func Published(evidence string) error {
	return fault.Config(fault.CodeNameTaken,
		"Nothing was changed. Point OUTBOXD_SOURCE_URL at a development database. "+
			"If that connector was only a trial of outboxd, stop it, and with its settings run `outboxd teardown`.", nil,
		"a connector already publishes this outbox, and outboxd dev would repeat its events: %s", evidence)
}
