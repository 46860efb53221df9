// Package session has what every part of the Postgres source needs: the settings ([Config]), how to connect ([Dialer]),
// which tables are the outbox ([Tables]), and a few ways to run a query.
//
// A source has one of each type, and its parts point to them. A Config never changes. A Dialer and the Tables do, and
// have no locks, so a part that starts a goroutine gives it a copy of what it needs.
package session

import "github.com/outboxd/outboxd/source/database"

// Config has the settings of a source. postgres.Config describes the fields.
type Config struct {
	database.Config
	WaitForStandby bool
	AutoSetup      bool
}
