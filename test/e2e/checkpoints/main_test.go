// Package checkpoints tests the checkpoint stores, and copying, moving and tearing down a connector.
package checkpoints

import (
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
