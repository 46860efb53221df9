package schemaregistry

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/sr"

	"github.com/outboxd/outboxd/internal/schemaregistry/codec"
)

const (
	maxReferences   = 1000 // of one schema, direct or not
	maxSubjectBytes = 1000
)

// Client reads schemas. It keeps no connection, and rereads the credentials and the TLS files for each lookup.
// It is not safe for concurrent use.
type Client struct {
	URLs        []string                                  // without credentials; the next one is used when one fails
	Credentials func() (user, password string, err error) // nil: no authentication

	CAFile, CertFile, KeyFile string // PEM; each may be empty

	current int // index of the URL in use
}

// Ping checks that a registry responds and accepts the credentials.
func (c *Client) Ping(ctx context.Context) error {
	_, err := query(ctx, c, func(api *sr.Client) ([]string, error) {
		subjects, err := api.Subjects(ctx)
		if response, ok := errors.AsType[*sr.ResponseError](err); ok && response.StatusCode == http.StatusForbidden {
			_, err = api.SupportedTypes(ctx) // the user may be limited to its own subjects
		}
		if err != nil {
			return nil, c.requestFailed("", err)
		}
		return subjects, nil
	})
	return err
}

// version returns a version of a subject, or its latest if version is 0. It returns known, which may be nil, if that is
// the same schema. The error is errNotFound, an *unusableError or a *fault.Error.
func (c *Client) version(ctx context.Context, subject string, version int, known *schema) (*schema, error) {
	if subject == "" || subject == "." || subject == ".." || len(subject) > maxSubjectBytes || !utf8.ValidString(subject) || slices.ContainsFunc([]byte(subject), isControl) {
		return nil, errNotFound // the request would be invalid, which would look like an outage
	}
	if version == 0 {
		version = -1
	}
	return query(ctx, c, func(api *sr.Client) (*schema, error) {
		found, err := readVersion(ctx, api, subject, version)
		switch {
		case err != nil:
			return nil, c.lookupFailed(fmt.Sprintf("subject %.300q", subject), err)
		case found.SchemaRuleSet != nil && slices.ContainsFunc(found.SchemaRuleSet.DomainRules, encrypts):
			return nil, &unusableError{errors.New("it has an encryption rule, and outboxd would publish those fields unencrypted")}
		case known != nil && known.id == found.ID && known.version == found.Version && known.text == found.Schema.Schema:
			return known, nil
		}
		return c.compile(ctx, api, found)
	})
}

// readVersion fails for a response that is JSON but not a schema, such as a proxy's.
func readVersion(ctx context.Context, api *sr.Client, subject string, version int) (sr.SubjectSchema, error) {
	found, err := api.SchemaByVersion(ctx, subject, version)
	if err == nil && (found.ID <= 0 || found.Schema.Schema == "") {
		err = errNoSchema
	}
	return found, err
}

func encrypts(r sr.SchemaRule) bool { return r.Type == "ENCRYPT" && !r.Disabled }

func isControl(b byte) bool { return b < ' ' || b == 0x7f }

// versionsBefore returns the usable versions of a subject that precede version and are not deleted, newest first.
func (c *Client) versionsBefore(ctx context.Context, subject string, version int) ([]*schema, error) {
	numbers, err := query(ctx, c, func(api *sr.Client) ([]int, error) {
		numbers, err := api.SubjectVersions(ctx, subject)
		if err != nil {
			return nil, c.requestFailed(fmt.Sprintf("the versions of subject %.300q", subject), err)
		}
		return numbers, nil
	})
	if err != nil {
		return nil, err
	}
	slices.Sort(numbers)
	var earlier []*schema
	for _, n := range slices.Backward(numbers) {
		if n >= version {
			continue
		}
		switch s, err := c.version(ctx, subject, n, nil); {
		case err == nil:
			earlier = append(earlier, s)
		case !isFinal(err):
			return nil, err
		}
	}
	return earlier, nil
}

// byID returns a schema even if it is soft-deleted. Its errors are those of version.
func (c *Client) byID(ctx context.Context, id int) (*schema, error) {
	if id <= 0 || id != int(int32(id)) {
		return nil, errNotFound
	}
	return query(ctx, c, func(api *sr.Client) (*schema, error) {
		found, err := api.SchemaByID(ctx, id)
		if err == nil && found.Schema == "" {
			err = errNoSchema
		}
		if err != nil {
			return nil, c.lookupFailed(fmt.Sprintf("schema id %d", id), err)
		}
		return c.compile(ctx, api, sr.SubjectSchema{ID: id, Schema: found})
	})
}

// compile reads the schemas that s refers to, and builds its codec.
func (c *Client) compile(ctx context.Context, api *sr.Client, s sr.SubjectSchema) (*schema, error) {
	var references []codec.Reference // dependencies first
	seen := map[sr.SchemaReference]bool{}
	var resolve func([]sr.SchemaReference) error
	resolve = func(direct []sr.SchemaReference) error {
		for _, r := range direct {
			if seen[r] {
				continue
			}
			if seen[r] = true; len(seen) > maxReferences {
				return &unusableError{fmt.Errorf("it refers to more than %d schemas", maxReferences)}
			}
			what := fmt.Sprintf("version %d of subject %.300q", r.Version, r.Subject)
			found, err := readVersion(sr.WithParams(ctx, sr.ShowDeleted), api, r.Subject, r.Version)
			if err != nil {
				if err = c.lookupFailed(what, err); errors.Is(err, errNotFound) {
					return &unusableError{fmt.Errorf("it refers to %s, which does not exist", what)}
				}
				return err
			}
			if err := resolve(found.References); err != nil {
				return err
			}
			references = append(references, codec.Reference{Name: r.Name, Schema: found.Schema.Schema})
		}
		return nil
	}
	if err := resolve(s.References); err != nil {
		return nil, err
	}
	compiled, err := codec.Compile(s.Type.String(), s.Schema.Schema, references)
	if err != nil {
		return nil, &unusableError{err}
	}
	return &schema{id: s.ID, version: s.Version, kind: s.Type.String(), text: s.Schema.Schema, codec: compiled}, nil
}
