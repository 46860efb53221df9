package components

import (
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/contract/tenant"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/transform"
	"sync"
)

// TableValidator returns a function that validates an outbox table against the column mapping and passes the
// resulting mapping to report.
func TableValidator(c *config.Config, report func(transform.Mapping)) (func(*source.Table) error, error) {
	router, err := NewRouter(c) // not shared: the engine's router runs on another goroutine
	if err != nil {
		return nil, err
	}
	return func(t *source.Table) error {
		m, err := router.Describe(t)
		if f := fault.As(err); f != nil {
			f.Fix = TenantAdvice(c, t, f.Fix)
		}
		suggestPreset(c, t, &m, err)
		if err == nil {
			suggestColumns(c, router, t, &m)
			report(m)
		}
		return err
	}, nil
}

// IDColumns returns a function for source.Listing.Columns. It is safe for concurrent use.
func IDColumns(c *config.Config) func(*source.Table) (id, created string, err error) {
	var mu sync.Mutex
	known := map[*source.Table][2]string{} // the log alternates between tenants
	return func(t *source.Table) (id, created string, err error) {
		mu.Lock()
		defer mu.Unlock()
		if names, ok := known[t]; ok {
			return names[0], names[1], nil
		}
		router, err := NewRouter(c)
		if err != nil {
			return "", "", err
		}
		m, err := router.Describe(t)
		if len(known) > 2*tenant.Limit {
			clear(known)
		}
		if err == nil {
			known[t] = [2]string{m.RowID, m.TimestampColumn}
		}
		return m.RowID, m.TimestampColumn, err
	}
}

// NewRouter returns a router for the configured tables. A router is not safe for concurrent use.
// It leaves payloads unencoded in the formats that need a schema registry.
func NewRouter(c *config.Config) (*transform.Router, error) {
	return newRouter(c, func(config.Event) transform.SchemaEncoder { return nil })
}

func newRouter(c *config.Config, schemas func(config.Event) transform.SchemaEncoder) (*transform.Router, error) {
	tables := make([]transform.Table, len(c.TableOverrides))
	for i, a := range c.TableOverrides {
		own := eventConfig(c, a.Event, schemas(a.Event))
		own.Alias, own.Variables = a.Table.Alias, a.Table.VariablePrefix()
		tables[i] = transform.Table{Schema: a.Table.Schema, Name: a.Table.Name, Config: own}
	}
	return transform.New(eventConfig(c, c.Event, schemas(c.Event)), tables...)
}

func eventConfig(c *config.Config, e config.Event, schemas transform.SchemaEncoder) transform.Config {
	headers := make([]transform.Header, len(e.Headers))
	for i, h := range e.Headers {
		headers[i] = transform.Header(h)
	}
	placement := make([]transform.Placement, len(e.Placement))
	for i, p := range e.Placement {
		placement[i] = transform.Placement{Column: p.Column, Place: transform.Place(p.Place), Alias: p.Alias}
	}
	return transform.Config{
		Columns: transform.Columns(e.Columns), TimestampZone: e.TimestampZone, Headers: headers, HeaderFormat: transform.Format(e.HeaderFormat),
		Placement: placement, IgnoreMissing: e.OnMissingColumn == "ignore",
		Topic: e.Topic, Route: transform.Route(e.Route), Filter: transform.Filter(e.Filter),
		PayloadFormat: transform.Format(e.PayloadFormat), KeyFormat: transform.Format(e.KeyFormat), ExpandJSON: e.ExpandJSON,
		Subject: e.Schema.Subject, Schemas: schemas,
		TombstoneOnEmpty: e.TombstoneOnEmpty, NullKey: transform.NullKey(e.OnNullKey),
		Name: c.Name, Connector: c.Source.Scheme, TopicPrefix: c.TopicPrefix,
	}
}
