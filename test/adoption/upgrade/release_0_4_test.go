package upgrade

import (
	"net/url"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/contract/capability"
)

// These tests hand over, in both directions, what 0.4.0 was the first to store.

// A partitioned table's position has a hash of its columns.
func TestMessagePrefixAndColumnHashAreHandedOver(t *testing.T) {
	forEachSetupOf(t, withPurgeCutoff, []setup{{service: "postgres", mode: fileCheckpoint}}, func(t *testing.T, c *connector) {
		o := newTrackedOutbox(c)
		o.prepareAttach()
		c.set("OUTBOXD_POSTGRES_MESSAGE_PREFIX=shop")
		o.firstStart(c.released)
		o.deliver(c.released)
		released := o.positionFields()
		if released.Get("ddl") == "" {
			t.Fatal("the position has no hash of the columns")
		}
		for _, binary := range []string{c.current, c.released} {
			o.deliver(binary)
			fields := o.positionFields()
			expect.Equal(t, "the message prefix after "+binary, fields.Get("messages"), "shop")
			expect.Equal(t, "the column hash after "+binary, fields.Get("ddl"), released.Get("ddl"))
		}
		o.expectPublished()
	})
}

func (o *trackedOutbox) positionFields() url.Values {
	o.t.Helper()
	_, query, _ := strings.Cut(string(o.load().Position), "?")
	fields, err := url.ParseQuery(query)
	if err != nil {
		o.t.Fatal(err)
	}
	return fields
}

// Each version recovers without a decision after the other has purged every delivered row.
func TestPurgeCutoffIsHandedOver(t *testing.T) {
	forEachSetupOf(t, withPurgeCutoff, []setup{{service: "postgres", mode: topicCheckpoint}}, func(t *testing.T, c *connector) {
		o := newTrackedOutbox(c)
		o.firstStart(c.released)
		for _, step := range []struct{ purges, recovers string }{{c.released, c.current}, {c.current, c.released}} {
			o.deliver(step.purges)
			o.offline(step.purges, 0, "purge", "--older-than", "1ms", "--yes") // an age of zero has no cutoff
			expect.Equal(t, "aggregates with rows after the purge", len(o.rows()), 0)
			o.withStore(func(s capability.Store) error {
				note, err := s.LoadPurgeNote(t.Context())
				if err == nil && note.Cutoff.IsZero() {
					t.Errorf("the note of %s has no cutoff", step.purges)
				}
				return err
			})
			o.commit("gap", 2, 0)
			c.DB.LosePosition(t)
			o.recoverRows(step.recovers, 2)
		}
		o.expectPublished()
	})
}
