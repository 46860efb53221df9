// Package recovery tests what follows a lost position: the recover command and automatic recovery.
package recovery

import (
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
