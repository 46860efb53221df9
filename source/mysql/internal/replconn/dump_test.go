package replconn

import (
	"errors"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
)

func TestGTIDModeFixMatchesProvider(t *testing.T) {
	t.Parallel()
	refusal := errors.New("error 1236: Cannot replicate anonymous transaction when @@GLOBAL.GTID_MODE = ON")
	for provider, want := range map[client.Provider]string{
		client.ProviderSelfManaged: "SET GLOBAL gtid_mode = ON_PERMISSIVE", client.ProviderRDS: "gtid-mode to ON_PERMISSIVE", client.ProviderAzure: "outboxd recover",
	} {
		if f := fault.As(gtidModeError(&client.Server{Provider: provider}, refusal)); f == nil || !strings.Contains(f.Fix.String(), want) {
			t.Errorf("%q: %+v", provider, f)
		}
	}
}
