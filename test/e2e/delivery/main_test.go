// Package delivery tests that every event arrives in order, also through crashes, outages, takeovers and failovers.
package delivery

import (
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
