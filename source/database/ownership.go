package database

import (
	"fmt"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/tenant"
)

// Replaced returns the fault for settings that would drop the tables in removed from a checkpoint in favor of others.
//
// One restart may either add tables or remove tables. A restart that does both looks the same as a copied environment
// with tables of its own. If such a copy ran, it would move the checkpoint past the original's unread events.
func Replaced(connector string, removed []string) *fault.Error {
	tables := tenant.Some(removed) // an abbreviated list, for the message
	return fault.New(fault.CodeForeign, fault.ExitPosition, nil,
		fmt.Sprintf("the checkpoint of connector %q belongs to %s, but OUTBOXD_SOURCE_URL and OUTBOXD_TABLES select other tables", connector, tables),
		fault.Detail("Nothing was changed."),
		fault.Do("For a second connector, set another OUTBOXD_NAME."),
		fault.Do("To replace this connector's tables, it must first run with both the old and the new ones, or it would skip the old ones' unread events."),
		fault.Do("Add %s to OUTBOXD_TABLES, and start it.", tables),
		fault.Do("Once the application writes only to the new ones and `outboxd verify --wait --allow-repeats` passes, remove the old ones from OUTBOXD_TABLES, and restart it."))
}

// SlotTaken returns the fault for a first start on the Postgres slot of another connector.
func SlotTaken(slot, owner string) error {
	return fault.New(fault.CodeNameTaken, fault.ExitConfig, nil,
		fmt.Sprintf("slot %q belongs to connector %q, which would miss the events that this one reads", slot, owner),
		fault.Detail("Nothing was changed."),
		fault.Do("To continue as that connector, set OUTBOXD_NAME=%s.", owner),
		fault.Do("For a second connector, set another OUTBOXD_POSTGRES_SLOT and OUTBOXD_POSTGRES_PUBLICATION."))
}

// TemporaryName returns the name under which `outboxd dev` takes its lease and labels its sessions. No connector can
// have it, because OUTBOXD_NAME allows no slash. That command publishes a table's rows again and again, so it must stay
// apart from the real connectors.
func TemporaryName(connector string) string { return "dev/" + connector }

// ConnectorInterval is how often `outboxd dev` looks for a connector that has started after it.
const ConnectorInterval = 2 * time.Second

// Published returns the fault with which `outboxd dev` refuses a table that a connector already publishes. evidence
// says how that connector was noticed, such as `"shop" is running`.
func Published(evidence string) error {
	return fault.New(fault.CodeNameTaken, fault.ExitConfig, nil,
		"a connector already publishes this outbox, and outboxd dev would repeat its events: "+evidence,
		fault.Do("Point OUTBOXD_SOURCE_URL at a development database."),
		fault.Do("If that connector was only a trial of outboxd, stop it, and use `outboxd teardown` to remove it."))
}
