// Package pollers follows the migration from a poller on the tables of public projects. It imitates each poller's
// records and marks, takes the settings that check prints, and judges them by what outboxd then does.
package pollers

import (
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
