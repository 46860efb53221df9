// Package routing answers how a configuration turns rows into events: which columns it uses, which topics the events go
// to, and which settings would suit a table better. Its functions reach no server that they are not given.
//
// Only the router knows which column is a table's id, aggregate id or timestamp. The sources and package evidence need
// to know too, but cannot import it, so they get callbacks such as [IDColumns].
package routing

import (
	"context"
	"errors"

	"github.com/outboxd/outboxd/internal/client/schemaregistry"
	"github.com/outboxd/outboxd/internal/client/schemaregistry/codec"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/transform"
)

// NewRouter returns a router for the configured tables. A router is not safe for concurrent use.
// It leaves payloads unencoded in the formats that need a schema registry.
func NewRouter(c *config.Config) (*transform.Router, error) {
	return newRouter(c, func(config.Event) transform.SchemaEncoder { return nil })
}

// Describe is Router.Describe with a router of its own.
func Describe(c *config.Config, t *source.Table) (transform.Mapping, error) {
	router, err := NewRouter(c)
	if err != nil {
		return transform.Mapping{}, err
	}
	return router.Describe(t)
}

// newRouter is NewRouter with encoders for the formats that need a schema registry. It calls schemas once for each
// table that has its own event settings, and once for the settings that the other tables share.
func newRouter(c *config.Config, schemas func(config.Event) transform.SchemaEncoder) (*transform.Router, error) {
	tables := make([]transform.Table, len(c.TableOverrides))
	for i, override := range c.TableOverrides {
		own := eventConfig(c, override.Event, schemas(override.Event))
		own.Alias = override.Table.Alias
		own.Variables = override.Table.VariablePrefix()
		tables[i] = transform.Table{Schema: override.Table.Schema, Name: override.Table.Name, Config: own}
	}
	return transform.New(eventConfig(c, c.Event, schemas(c.Event)), tables...)
}

func eventConfig(c *config.Config, e config.Event, schemas transform.SchemaEncoder) transform.Config {
	headers := make([]transform.Header, len(e.Headers))
	for i, h := range e.Headers {
		headers[i] = transform.Header(h)
	}
	var placement []transform.Placement
	var constants []sink.Header
	for _, p := range e.Placement {
		if value, ok := p.Constant(); ok {
			constants = append(constants, sink.Header{Name: p.HeaderName(), Value: []byte(value)})
		} else {
			placement = append(placement, transform.Placement{Column: p.Column, Place: transform.Place(p.Place), Alias: p.Alias})
		}
	}
	return transform.Config{
		Columns:          transform.Columns(e.Columns),
		Memory:           c.Remembered,
		TimestampZone:    e.TimestampZone,
		Headers:          headers,
		AddSource:        e.AddSource,
		HeaderFormat:     transform.Format(e.HeaderFormat),
		Placement:        placement,
		ConstantHeaders:  constants,
		IgnoreMissing:    e.OnMissingColumn == "ignore",
		Topic:            e.Topic,
		Route:            transform.Route(e.Route),
		Filter:           transform.Filter(e.Filter),
		PayloadFormat:    transform.Format(e.PayloadFormat),
		KeyFormat:        transform.Format(e.KeyFormat),
		ExpandJSON:       e.ExpandJSON,
		Subject:          e.Schema.Subject,
		Schemas:          schemas,
		TombstoneOnEmpty: e.TombstoneOnEmpty,
		NullKey:          transform.NullKey(e.OnNullKey),
		Name:             c.Name,
		Connector:        c.Source.Scheme,
		TopicPrefix:      c.TopicPrefix,
	}
}

// EncodingRouter is a router whose messages are ready to publish, including those that need a schema.
type EncodingRouter struct {
	*transform.Router
	Schemas *schemaregistry.Cache
}

// NewEncodingRouter returns an EncodingRouter that takes its schemas from cache.
func NewEncodingRouter(c *config.Config, cache *schemaregistry.Cache) (EncodingRouter, error) {
	router, err := newRouter(c, func(e config.Event) transform.SchemaEncoder {
		switch transform.Format(e.PayloadFormat) {
		case transform.FormatAvro:
			return cache.Encoder(codec.Avro, e.Schema.Version)
		case transform.FormatJSONSchema:
			return cache.Encoder(codec.JSONSchema, e.Schema.Version)
		default:
			return nil
		}
	})
	return EncodingRouter{Router: router, Schemas: cache}, err
}

// Message routes one row, fetching its schema if necessary. It fails if the registry does not respond.
func (r EncodingRouter) Message(ctx context.Context, row source.Row) (sink.Message, error) {
	for {
		messages, err := r.Route([]source.Row{row}, nil)
		if err == nil {
			return messages[0], nil
		}
		if _, rejected := errors.AsType[*sink.Refusal](err); rejected {
			return sink.Message{}, err
		}
		// The error names a schema that is not cached yet. Fetch it, and route the row again.
		if err := r.Schemas.Fetch(ctx, err); err != nil {
			return sink.Message{}, err
		}
	}
}

// SubjectFinder returns a function that gives the subject of a row whose format needs a schema, or "" if the row is
// rejected or is a tombstone. It routes the row with an encoder that only records the subject, and discards the message
// and any error. The function is not safe for concurrent use.
func SubjectFinder(c *config.Config) (func(source.Row) string, error) {
	var last subjectRecorder
	router, err := newRouter(c, func(config.Event) transform.SchemaEncoder { return &last })
	if err != nil {
		return nil, err
	}
	var scratch []sink.Message
	return func(row source.Row) string {
		last.subject = ""
		scratch, _ = router.Route([]source.Row{row}, scratch[:0])
		return last.subject
	}, nil
}

// subjectRecorder is a transform.SchemaEncoder that encodes nothing, and remembers the subject that it was asked for.
type subjectRecorder struct{ subject string }

func (r *subjectRecorder) AppendEncoded(dst []byte, subject string, _ []byte) ([]byte, error) {
	r.subject = subject
	return dst, nil
}
