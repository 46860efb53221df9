package harness

import (
	"context"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
)

// SetQuota sets a quota of outboxd's client id, such as producer_byte_rate, until the end of the test.
// It applies to every outboxd that uses the broker, which must therefore be Exclusive.
func SetQuota(t testing.TB, name string, value float64) {
	t.Helper()
	alter := func(remove bool) {
		withAdmin(context.Background(), t, func(ctx context.Context, admin *kadm.Client) error {
			results, err := admin.AlterClientQuotas(ctx, []kadm.AlterClientQuotaEntry{{
				Entity: kadm.ClientQuotaEntity{{Type: "client-id", Name: new("outboxd")}},
				Ops:    []kadm.AlterClientQuotaOp{{Key: name, Value: value, Remove: remove}},
			}})
			if err != nil {
				return err
			}
			return results[0].Err
		})
	}
	alter(false)
	t.Cleanup(func() { alter(true) })
}
