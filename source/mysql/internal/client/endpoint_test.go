package client

import (
	"context"
	"strings"
	"testing"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
)

func TestIAMRequiresTLS(t *testing.T) {
	t.Parallel()
	token := func(context.Context, string, string) (string, error) { return "token", nil }
	for _, url := range []string{"mysql://u@a/db?ssl-mode=disabled", "mysql://u@/db?socket=/nowhere"} {
		if _, err := New(Config{URL: url, IAMToken: token}, zap.NewNop()); !fault.Is(err, fault.CodeConfig) || !strings.Contains(err.Error(), "requires TLS") {
			t.Errorf("%s: %v", url, err)
		}
	}
}
