package activity

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"
)

func TestTopicsAreSortedAndCapped(t *testing.T) {
	t.Parallel()
	a := New(Config{})
	a.Delivered("few", 1)
	a.Delivered("many", 5)
	a.Delivered("many", 5)
	for i := range 2 * maxTopics {
		a.Delivered(fmt.Sprint("t", i), 1)
	}
	got := a.Snapshot().Topics
	if len(got) != maxTopics+1 || got[0].Topic != otherTopic || got[1].Topic != "many" || got[1].Delivered != 10 || got[2].Topic != "few" {
		t.Errorf("%d topics, first %+v", len(got), got[:3])
	}
}

func TestKeepsTheLastWarnings(t *testing.T) {
	t.Parallel()
	a := New(Config{})
	log := zap.New(zapcore.NewNopCore()).WithOptions(zap.WrapCore(func(zapcore.Core) zapcore.Core {
		return a.Core(zapcore.NewCore(zapcore.NewJSONEncoder(zap.NewProductionEncoderConfig()), zapcore.AddSync(&strings.Builder{}), zapcore.InfoLevel))
	})).Named("pipeline").With(zap.String("name", "orders"))
	log.Info("active")
	for range 2 * maxLines {
		log.Warn("retrying", zap.Error(errors.New("no broker")), zap.String("code", "x"), zap.String("fix", "start it"))
	}
	got := a.Snapshot().Lines
	if len(got) != maxLines || got[0].Code != "x" || got[0].Text != "pipeline: retrying: no broker: start it" {
		t.Errorf("%d lines, newest %+v", len(got), got)
	}
}

// An embedding program's logger may send each level to a different core, or sample.
func TestWrappedCoreStillFiltersEntries(t *testing.T) {
	t.Parallel()
	all, allEntries := observer.New(zapcore.DebugLevel)
	alerts, alertEntries := observer.New(zapcore.ErrorLevel)
	a := New(Config{})
	log := zap.New(a.Core(zapcore.NewTee(all, alerts)))
	log.Debug("detail")
	log.Warn("retrying")
	if lines := a.Snapshot().Lines; allEntries.Len() != 2 || alertEntries.Len() != 0 || len(lines) != 1 {
		t.Errorf("logged %v, alerted %v, recorded %v", allEntries.All(), alertEntries.All(), lines)
	}
}
