package schemaregistry

import (
	"context"
	"errors"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/client/schemaregistry/codec"
)

// earlierVersions are the versions of a subject before the selected one, newest first. An application may still write
// payloads for one of them after a newer one is registered. A subject can have hundreds, so each is read only when a
// payload fits no newer one.
type earlierVersions struct {
	numbers   []int            // the version numbers that are not deleted
	refreshAt time.Time        // when to list them again; zero until they are listed
	read      int              // numbers[:read] have been fetched or ruled out
	usable    []earlierVersion // those of them that can encode payloads
}

type earlierVersion struct {
	*schema
	logged bool // the warning about its use was logged
}

func (v *earlierVersions) listed() bool { return !v.refreshAt.IsZero() }

func (v *earlierVersions) complete() bool { return v.listed() && v.read == len(v.numbers) }

// appendEarlier appends the record value for the newest cached earlier version that payload fits, if there is one.
// mismatch says why the payload does not fit the selected version.
func (c *Cache) appendEarlier(dst []byte, sel selector, cached *entry, payload []byte, mismatch error) ([]byte, bool) {
	lastMismatch := mismatch
	for i := range cached.earlier.usable {
		// A payload that fits several branches of a union ends the search, unless Options.EarlierVersions is set.
		// Suppose that version 2 is a union of Paid and Refunded, which have the same fields, and version 1 has only
		// Paid. A refund is ambiguous under version 2, and version 1 would publish it as a payment.
		if !c.options.EarlierVersions && codec.IsAmbiguous(lastMismatch) {
			break
		}
		earlier := &cached.earlier.usable[i]
		value, err := earlier.appendValue(dst, payload)
		if err != nil {
			lastMismatch = err
			continue
		}

		if !earlier.logged {
			earlier.logged = true
			c.options.Log.Warn("a payload does not fit the selected schema; using an earlier version",
				zap.String("subject", sel.subject),
				zap.Int("selected", cached.schema.version),
				zap.Int("version", earlier.version),
				zap.Int("id", earlier.id),
				zap.String("found", mismatch.Error()))
		}
		if c.options.OnFallback != nil {
			c.options.OnFallback()
		}
		return value, true
	}
	return dst, false
}

// listEarlier lists the earlier versions, and forgets those that were read if the list has changed.
func (c *Cache) listEarlier(ctx context.Context, sel selector, cached *entry) error {
	now := time.Now()
	subject := inContextOf(cached.schema.context, sel.subject)
	numbers, err := c.client.versionsBefore(ctx, subject, cached.schema.version)
	if err != nil {
		return err
	}
	if !slices.Equal(numbers, cached.earlier.numbers) {
		cached.earlier = earlierVersions{numbers: numbers}
	}
	cached.earlier.refreshAt = now.Add(c.refreshDelay(time.Since(now)))
	return nil
}

// readEarlier lists the earlier versions if that is still to do, and otherwise reads the next one. It passes over a
// version that is missing, invalid or in another schema language.
func (c *Cache) readEarlier(ctx context.Context, sel selector, cached *entry) error {
	versions := &cached.earlier
	if !versions.listed() {
		return c.listEarlier(ctx, sel, cached)
	}
	if versions.complete() {
		return nil
	}

	subject := inContextOf(cached.schema.context, sel.subject)
	found, err := c.client.version(ctx, subject, versions.numbers[versions.read], nil)
	switch {
	case errors.Is(err, errHasRule):
		// The schema has a rule that serializers must run, and outboxd cannot. The rule may encrypt a field, which a
		// version from before the rule would publish in the clear. So no older version is used either.
		versions.read = len(versions.numbers)
		return nil
	case isRequestFailure(err):
		return err
	case err == nil && found.kind == sel.kind:
		versions.usable = append(versions.usable, earlierVersion{schema: found})
	}
	versions.read++
	return nil
}
