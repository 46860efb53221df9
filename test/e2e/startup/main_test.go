// Package startup tests how a connector connects and starts: settings, credentials, snapshots and added tables.
package startup

import (
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
