package schemaregistry

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/sink"
)

const (
	// refreshInterval is how long a schema is used before the registry is queried for a newer one.
	refreshInterval = 30 * time.Second
	// maxRefreshInterval limits how far refreshDelay extends that.
	maxRefreshInterval = 10 * time.Minute
	// refreshTimeout limits a refresh, because events that the cached schema can encode wait for it.
	refreshTimeout = 2 * time.Second
	// minFetchInterval limits the requests for one subject while its payloads are being rejected.
	minFetchInterval = 100 * time.Millisecond
	// maxCached limits the entries of a Cache or a ByID.
	maxCached = 4096
)

// Options configure a Cache.
type Options struct {
	// RejectAfter is how long events wait for a subject that is missing or unusable.
	RejectAfter time.Duration
	// EarlierVersions widens the fallback to earlier versions, for rows that were written long ago. Normally only a
	// payload that does not fit the latest version falls back, to the newest earlier one that it fits. With this option
	// an ambiguous payload does so too, and the fallback also applies if a specific version is configured.
	EarlierVersions bool
	// OnFallback is called for each payload that is encoded with an earlier version. It may be nil.
	OnFallback func()
	Log        *zap.Logger
}

// Cache holds the schemas of a router's Encoders. It is not safe for concurrent use.
//
// An Encoder never queries the registry. If a schema is not cached or is due for a refresh, it returns a *fetchNeeded.
// The caller passes that error to Fetch, and then routes the row again. An event thus meets one of four cases:
//
//	the schema is cached                  it is encoded at once
//	the schema is due for a refresh       it waits up to refreshTimeout, and the old schema is used if that fails
//	the subject is not cached             it waits for the registry's response
//	the subject is missing or unusable    it waits for a correction, and is rejected after Options.RejectAfter
type Cache struct {
	client  *Client
	options Options
	entries map[selector]*entry

	// rowsReadAt is the time of the last RowsRead. The rows being encoded were committed before it.
	rowsReadAt time.Time
	// refreshAfter suspends all refreshes after one has failed, so that an outage delays events once and not for
	// each subject.
	refreshAfter time.Time
}

// A selector identifies an entry by its subject and selected version.
type selector struct {
	subject string
	kind    string // codec.Avro or codec.JSONSchema
	version int    // 0: the latest
}

func (s selector) describe(found *schema) string {
	return fmt.Sprintf("version %d of subject %.300q (schema id %d)", found.version, s.subject, found.id)
}

// entry is the registry's last response for a selector. Exactly one of schema and problem is set.
type entry struct {
	requestedAt time.Time // when the request was sent
	refreshAt   time.Time // when to ask for a newer schema

	schema  *schema
	earlier earlierVersions

	problem      *sink.Refusal // why no event of the subject can be encoded
	problemSince time.Time     // when the problem was first seen; zero after a failed request
	problemFinal bool          // it has lasted for Options.RejectAfter, so events are rejected instead of waiting
}

// NewCache returns an empty cache.
func NewCache(client *Client, o Options) *Cache {
	return &Cache{client: client, options: o, entries: map[selector]*entry{}}
}

// RowsRead notes that the caller has just read rows from the database. They may need a schema that was registered
// after the cached one, so this is what lets a refresh become due. Without such calls, no schema is refreshed.
func (c *Cache) RowsRead() { c.rowsReadAt = time.Now() }

// Describe names the cached schema that a record value is encoded with, or returns "".
func (c *Cache) Describe(value []byte) string {
	id, _ := SplitValue(value)
	var names []string // subjects with equal schemas share the id
	for sel, cached := range c.entries {
		if cached.schema != nil && cached.schema.id == id {
			names = append(names, sel.describe(cached.schema))
		}
		for _, earlier := range cached.earlier.usable {
			if earlier.id == id {
				names = append(names, fmt.Sprintf("%s, because it does not fit version %d", sel.describe(earlier.schema), cached.schema.version))
			}
		}
	}
	slices.Sort(names)
	return strings.Join(names, ", which is also ")
}

// Fetch gets what an Encoder lacked when it returned cause, which may be wrapped. If Fetch returns nil, the row can be
// routed again. If it returns a *fault.Error, that says what the row still waits for, and Fetch may be retried.
// If cause is not an Encoder's request for a schema, Fetch returns cause.
func (c *Cache) Fetch(ctx context.Context, cause error) error {
	need, ok := errors.AsType[*fetchNeeded](cause)
	if !ok {
		return cause
	}
	sel := need.selector
	cached := c.entries[sel]
	if cached == nil {
		return c.decide(ctx, sel)
	}

	switch {
	case need.purpose == toRefresh:
		return c.refresh(ctx, &cached.refreshAt, func(ctx context.Context) error {
			_, err := c.load(ctx, sel)
			return err
		})
	case need.purpose == toRefreshEarlier && cached.schema != nil:
		return c.refresh(ctx, &cached.earlier.refreshAt, func(ctx context.Context) error {
			return c.listEarlier(ctx, sel, cached)
		})
	case need.purpose == toFallBack && cached.schema != nil:
		return c.readEarlier(ctx, sel, cached)
	}

	// The payload waits for the response: the purpose is toDecide, or the entry has a problem in place of a schema.
	if err := retry.Sleep(ctx, time.Until(cached.requestedAt.Add(minFetchInterval))); err != nil {
		return err
	}
	return c.decide(ctx, sel)
}

// decide loads the entry of sel. It returns nil if a payload can now be encoded or rejected.
//
// Suppose that the application writes an event before it registers the subject. The registry says that the subject
// is missing, so decide returns a fault and the caller retries. If the subject appears within Options.RejectAfter,
// the event is published. Otherwise the problem becomes final, decide returns nil, and the Encoder rejects the event.
func (c *Cache) decide(ctx context.Context, sel selector) error {
	loaded, err := c.load(ctx, sel)
	if err != nil {
		return err
	}
	if loaded.problem == nil || loaded.problemFinal {
		return nil
	}
	fix := fmt.Sprintf("%s Otherwise its events are rejected after %s (OUTBOXD_REJECT_AFTER).", loaded.problem.FullAdvice().String(), c.options.RejectAfter)
	return unavailable(fix, nil, "%s", loaded.problem.Detail)
}

// isDue reports whether a refresh that was planned for refreshAt must happen before the current rows are encoded.
func (c *Cache) isDue(refreshAt time.Time) bool {
	return c.rowsReadAt.After(refreshAt) && c.rowsReadAt.After(c.refreshAfter)
}

// refresh calls reload. If the registry does not respond, the cache stays in use and refreshAt is postponed.
func (c *Cache) refresh(ctx context.Context, refreshAt *time.Time, reload func(context.Context) error) error {
	limited, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	err := reload(limited)
	if err == nil {
		return nil
	}
	failure := fault.As(err) // the client reports a failed request as a fault
	if failure == nil || ctx.Err() != nil {
		return err
	}

	c.options.Log.Warn("cannot check for a newer schema; using the cached one",
		zap.String("found", failure.Summary()), zap.Stringer("fix", failure.Fix.Advice()))
	c.refreshAfter = time.Now().Add(refreshInterval)
	// This subject waits longer than the others, in case only its requests fail.
	*refreshAt = time.Now().Add(2 * refreshInterval)
	return nil
}

// load queries the registry and replaces the entry of sel. After an error the entry keeps its schema or problem.
func (c *Cache) load(ctx context.Context, sel selector) (*entry, error) {
	old := c.entries[sel]
	if old == nil {
		old = &entry{}
	}

	now := time.Now()
	found, err := c.client.version(ctx, sel.subject, sel.version, old.schema)
	if isRequestFailure(err) {
		// Nobody can register a schema during an outage, so the wait for Options.RejectAfter restarts.
		if !old.problemFinal && ctx.Err() == nil {
			old.problemSince = time.Time{}
		}
		return nil, err
	}

	loaded := &entry{
		requestedAt: now,
		refreshAt:   now.Add(c.refreshDelay(time.Since(now))),
		problem:     sel.problem(found, err),
	}
	switch {
	case loaded.problem != nil:
		loaded.problemSince = now
		if !old.problemSince.IsZero() {
			loaded.problemSince = old.problemSince
		}
		loaded.problemFinal = now.Sub(loaded.problemSince) >= c.options.RejectAfter
	case found == old.schema: // unchanged
		loaded.schema = found
		loaded.earlier = old.earlier
	default:
		loaded.schema = found
		c.options.Log.Info("using schema",
			zap.String("subject", sel.subject), zap.Int("version", found.version), zap.Int("id", found.id))
	}

	if c.entries[sel] == nil && len(c.entries) >= maxCached {
		c.evictOldest()
	}
	c.entries[sel] = loaded
	return loaded, nil
}

// refreshDelay returns how long to use a schema, given how long its lookup took. Publishing waits for each refresh,
// so those of all subjects should take at most a tenth of the time. With 100 subjects at 50 ms each, that is 50 s.
func (c *Cache) refreshDelay(took time.Duration) time.Duration {
	return min(max(refreshInterval, 10*took*time.Duration(len(c.entries))), maxRefreshInterval)
}

// evictOldest removes the entry that was requested longest ago. Entries in use are refreshed, so it is an idle one.
func (c *Cache) evictOldest() {
	var oldest selector
	var at time.Time
	for s, e := range c.entries {
		if at.IsZero() || e.requestedAt.Before(at) {
			oldest = s
			at = e.requestedAt
		}
	}
	delete(c.entries, oldest)
}
