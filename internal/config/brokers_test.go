package config

import (
	"slices"
	"strings"
	"testing"
)

func TestEventHubsBrokers(t *testing.T) {
	t.Parallel()
	if got, err := parseBrokers("shop.servicebus.windows.net"); err != nil || !slices.Equal(got, []string{"shop.servicebus.windows.net:9093"}) {
		t.Errorf("got %q, %v", got, err)
	}
	if _, err := parseBrokers("Endpoint=sb://shop.servicebus.windows.net/;SharedAccessKey=canary"); err == nil || !strings.Contains(err.Error(), "OUTBOXD_KAFKA_SASL_PASSWORD") {
		t.Errorf("connection string: %v", err)
	}
}
