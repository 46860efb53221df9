// Package migrations tests that outboxd follows changes to the application's tables, and never blocks them.
package migrations

import (
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
