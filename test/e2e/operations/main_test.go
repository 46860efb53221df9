// Package operations tests what an operator sees and follows: check, status, metrics, printed advice and the manual's
// procedures.
package operations

import (
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
