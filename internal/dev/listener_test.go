package dev

import (
	"errors"
	"testing"

	"go.uber.org/zap"
)

func TestOnlyAConfiguredAddressMustBeFree(t *testing.T) {
	t.Parallel()
	taken := func() (func(), error) { return nil, errors.New("address already in use") }

	configured := listener{serve: taken, log: zap.NewNop()}
	if err := configured.open(); !isFatal(err) {
		t.Errorf("with a configured address, open() = %v, want a fatal error", err)
	}
	byDefault := listener{serve: taken, optional: true, log: zap.NewNop()}
	if err := byDefault.open(); err != nil {
		t.Errorf("with the default address, open() = %v, want nil", err)
	}
}
