// Package rejection tests what happens to an event that cannot be published: holding, skipping, parking and release.
package rejection

import (
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
