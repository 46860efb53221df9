package check

import (
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/wiring"
)

func TestEventHubsIsNotAdvisedDeadLetters(t *testing.T) {
	t.Parallel()
	for brokers, want := range map[string]int{"127.0.0.1:1": 1, "shop.servicebus.windows.net:9093": 0} {
		c := configWith(t, "TABLES=tenant_*.outbox NAME=tenants KAFKA_BROKERS="+brokers)
		expect.Equal(t, brokers+": warnings", len(checkTenantIsolation(wiring.New(c))), want)
	}
}
