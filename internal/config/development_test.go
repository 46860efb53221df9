package config

import (
	"slices"
	"testing"
)

const developmentURL = "OUTBOXD_SOURCE_URL=postgres://dev@127.0.0.1:1/shop"

func TestDevelopmentIgnoresOnlyKnownVariables(t *testing.T) {
	t.Parallel()
	known := knownNames(Variables())
	for _, name := range productionVariables {
		if !slices.Contains(known, name) {
			t.Errorf("%s is not a variable", name)
		}
	}
}

func TestDevelopmentNeedsNoBrokersForAProductionFile(t *testing.T) {
	t.Parallel()
	file := []string{"OUTBOXD_SINK=kafka", "OUTBOXD_DELIVERY=exactly-once", "OUTBOXD_CHECKPOINT=kafka:checkpoints", "OUTBOXD_PURGE_AFTER=0s"}
	c, ignored, _, err := LoadDevelopment([]string{developmentURL, "OUTBOXD_PURGE_AFTER=1d"}, file...)
	if err != nil {
		t.Fatal(err)
	}
	if c.Sink != "stdout" {
		t.Errorf("sink = %s, want stdout", c.Sink)
	}
	if c.Checkpoint.Topic != "" {
		t.Errorf("checkpoint = %s, which cannot be read without brokers", c.Checkpoint)
	}
	if want := []string{"OUTBOXD_DELIVERY", "OUTBOXD_PURGE_AFTER"}; !slices.Equal(ignored, want) {
		t.Errorf("ignored = %v, want %v", ignored, want)
	}
	if !c.IsDefault("OUTBOXD_HTTP_ADDR") {
		t.Error("the HTTP address does not count as the default")
	}
}

func TestDevelopmentKnowsWhereRunKeepsItsCheckpoint(t *testing.T) {
	t.Parallel()
	c, _, _, err := LoadDevelopment([]string{developmentURL, "OUTBOXD_KAFKA_BROKERS=127.0.0.1:1", "OUTBOXD_DELIVERY=exactly-once"})
	if err != nil {
		t.Fatal(err)
	}
	if got, want := c.Checkpoint.String(), "kafka:outboxd.checkpoints.shop-outbox"; got != want {
		t.Errorf("checkpoint = %s, want %s", got, want)
	}
}
