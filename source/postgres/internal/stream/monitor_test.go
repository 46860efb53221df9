package stream

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/source/login"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
)

// While the monitor cannot reach the server, changes to the publication go unnoticed.
func TestMonitorWarnsOnceAfterRepeatedFailures(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		core, logs := observer.New(zap.WarnLevel)
		noPassword := func() (string, error) { return "", errors.New("no password") }
		d := session.Dialer{Client: client.Client{URL: "postgres://u@h/d", Account: login.Plain("", noPassword)}}
		defer session.InBackground(newMonitor(d, position.Position{}, nil, nil, nil, nil, zap.New(core)).run)()
		time.Sleep(50 * time.Second)
		if logs.Len() > 0 {
			t.Errorf("after a few failures: %v", logs.All())
		}
		time.Sleep(time.Hour)
		if logs.Len() != 1 {
			t.Errorf("after an hour: %v", logs.All())
		}
	})
}
