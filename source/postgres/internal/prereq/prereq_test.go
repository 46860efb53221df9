package prereq

import (
	"fmt"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
)

func TestReplicaAllowsDecodingFromPostgres19(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		version int
		level   string
		want    bool
	}{
		{140000, "logical", true},
		{180099, "minimal", false},
		{180099, "replica", false},
		{190000, "minimal", false},
		{190000, "replica", true},
		{190000, "logical", true},
		{200001, "replica", true},
	} {
		got := allowsDecoding(catalog.Settings{Version: c.version, WALLevel: c.level})
		expect.Equal(t, fmt.Sprintf("%s on %d allows decoding", c.level, c.version), got, c.want)
	}
}
