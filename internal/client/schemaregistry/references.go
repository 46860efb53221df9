package schemaregistry

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/sr"

	"github.com/outboxd/outboxd/internal/client/schemaregistry/codec"
)

const maxReferences = 1000 // of one schema, direct or not

// A resolver collects the schemas that a schema refers to, directly or not. It must choose the same ones as the
// consumers that decode the records, so it follows Confluent's deserializers: it goes depth first, looks in the
// referring schema's context, and takes only the first reference of each name.
type resolver struct {
	client     *Client
	api        *sr.Client
	seen       map[string]bool   // the names of references
	references []codec.Reference // dependencies first
}

func (r *resolver) resolve(ctx context.Context, parent registered) error {
	for _, ref := range parent.References {
		if r.seen[ref.Name] {
			continue
		}
		r.seen[ref.Name] = true
		if len(r.seen) > maxReferences {
			return &unusableError{fmt.Errorf("it refers to more than %d schemas", maxReferences)}
		}
		found, err := r.read(ctx, inContextOf(parent.Subject, ref.Subject), ref.Version)
		if err != nil {
			return err
		}
		if err := r.resolve(ctx, found); err != nil {
			return err
		}
		r.references = append(r.references, codec.Reference{Name: ref.Name, Schema: found.Schema})
	}
	return nil
}

// read fetches one referenced schema, even if it is soft-deleted. If it is missing, the referring schema is unusable.
func (r *resolver) read(ctx context.Context, subject string, version int) (registered, error) {
	if !isValidSubject(subject) {
		return registered{}, &unusableError{fmt.Errorf("it refers to the invalid subject %.300q", subject)}
	}
	found, err := readVersion(sr.WithParams(ctx, sr.ShowDeleted), r.api, subject, version)
	if err == nil {
		return found, nil
	}
	what := fmt.Sprintf("version %d of subject %.300q", version, subject)
	err = r.client.lookupFailed(what, err)
	if errors.Is(err, errNotFound) {
		return found, &unusableError{fmt.Errorf("it refers to %s, which does not exist, or which the user may not read", what)}
	}
	return found, err
}

// contextOf returns the prefix that names a subject's context, or "" for the default one. The context of
// :.prod:orders-value is :.prod:.
func contextOf(subject string) string {
	if !strings.HasPrefix(subject, ":.") {
		return ""
	}
	name, _, _ := strings.Cut(subject[1:], ":")
	return ":" + name + ":"
}

// inContextOf gives subject the context of parent, unless it names its own.
func inContextOf(parent, subject string) string {
	if contextOf(subject) != "" {
		return subject
	}
	return contextOf(parent) + subject
}
