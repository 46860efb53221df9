package main

import (
	"testing"

	"github.com/outboxd/outboxd/internal/accounting/teardown"
	"github.com/outboxd/outboxd/internal/base/expect"
)

func TestTeardownDoesNotDenyKeptObjects(t *testing.T) {
	t.Parallel()
	r := &teardown.Report{Name: "shop"}
	expect.Contains(t, "without objects", teardownOutcome(r, nil), "nothing is left")
	r.Objects = []teardown.Object{{Kind: "publication", Name: "p", KeepReason: "it is shared"}}
	expect.Contains(t, "with a kept publication", teardownOutcome(r, nil), "nothing else to remove")
}
