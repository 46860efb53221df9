// Package checkpoints tests the checkpoint stores, and how a connector is told from its copies, moved and torn down.
package checkpoints

import (
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
