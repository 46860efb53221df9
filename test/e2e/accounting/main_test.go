// Package accounting tests the commands and workers that ask whether a row was delivered: verify, replay, purge and
// marking.
package accounting

import (
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
