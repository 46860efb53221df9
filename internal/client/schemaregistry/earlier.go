package schemaregistry

import (
	"context"
	"errors"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/client/schemaregistry/codec"
)

// earlierVersions are the versions of a subject before the selected one, newest first. A subject can have hundreds,
// so each is read only when a payload fits no newer one.
type earlierVersions struct {
	numbers   []int     // of those that are not deleted
	refreshAt time.Time // when to list them again; zero until they are listed
	read      int       // how many of numbers have been dealt with
	usable    []earlierVersion
}

type earlierVersion struct {
	*schema
	logged bool
}

func (v *earlierVersions) listed() bool { return !v.refreshAt.IsZero() }

func (v *earlierVersions) complete() bool { return v.listed() && v.read == len(v.numbers) }

// appendEarlier appends the record value for the newest cached earlier version that payload fits, if there is one.
// mismatch says why it does not fit the selected version.
func (c *Cache) appendEarlier(dst []byte, s selector, e *entry, payload []byte, mismatch error) ([]byte, bool) {
	last := mismatch
	for i := range e.earlier.usable {
		// A version that knows only one of two events with the same fields would turn a new row into that event.
		if !c.options.EarlierVersions && codec.IsAmbiguous(last) {
			break
		}
		v := &e.earlier.usable[i]
		value, err := v.appendValue(dst, payload)
		if err != nil {
			last = err
			continue
		}
		if !v.logged {
			v.logged = true
			c.options.Log.Warn("a payload does not fit the selected schema; using an earlier version", zap.String("subject", s.subject),
				zap.Int("selected", e.schema.version), zap.Int("version", v.version), zap.Int("id", v.id), zap.String("found", mismatch.Error()))
		}
		if c.options.OnFallback != nil {
			c.options.OnFallback()
		}
		return value, true
	}
	return dst, false
}

// listEarlier lists the earlier versions, and forgets those that were read if the list has changed.
func (c *Cache) listEarlier(ctx context.Context, s selector, e *entry) error {
	now := time.Now()
	numbers, err := c.client.versionsBefore(ctx, inContextOf(e.schema.context, s.subject), e.schema.version)
	if err != nil {
		return err
	}
	if !slices.Equal(numbers, e.earlier.numbers) {
		e.earlier = earlierVersions{numbers: numbers}
	}
	e.earlier.refreshAt = now.Add(c.refreshDelay(time.Since(now)))
	return nil
}

// readEarlier takes the next step toward a complete set of earlier versions.
func (c *Cache) readEarlier(ctx context.Context, s selector, e *entry) error {
	v := &e.earlier
	if !v.listed() {
		return c.listEarlier(ctx, s, e)
	}
	if v.complete() {
		return nil
	}
	found, err := c.client.version(ctx, inContextOf(e.schema.context, s.subject), v.numbers[v.read], nil)
	switch {
	case errors.Is(err, errHasRule): // a version from before the rule would publish what the rule protects
		v.read = len(v.numbers)
		return nil
	case err != nil && !isFinal(err):
		return err
	case err == nil && found.kind == s.kind:
		v.usable = append(v.usable, earlierVersion{schema: found})
	}
	v.read++
	return nil
}
