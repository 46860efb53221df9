// Package records tests how rows become records: formats, headers, timestamps, partitions and presets.
package records

import (
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
