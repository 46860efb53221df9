package schemaregistry

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/sr"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/boundedfile"
	"github.com/outboxd/outboxd/internal/client/schemaregistry/codec"
)

// maxSubjectBytes keeps a subject short enough for a URL.
const maxSubjectBytes = 1000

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

// version returns a version of a subject, or its latest if version is 0. known is a schema that the caller already has,
// or nil. If the registry returns that same schema, it is reused instead of compiled again.
// The error is errNotFound, an *unusableError or a *fault.Error.
func (c *Client) version(ctx context.Context, subject string, version int, known *schema) (*schema, error) {
	if !isValidSubject(subject) {
		return nil, errNotFound
	}
	return query(ctx, c, func(api *sr.Client) (*schema, error) {
		found, err := readVersion(ctx, api, subject, version)
		if err != nil {
			return nil, c.lookupFailed(fmt.Sprintf("subject %.300q", subject), err)
		}
		if err := found.Rules.check(); err != nil { // outboxd cannot run rules, such as one that encrypts a field
			return nil, err
		}
		if known != nil && found.isSameAs(known) {
			return known, nil
		}
		return c.compile(ctx, api, found)
	})
}

// versionsBefore returns the versions of a subject that precede version and are not deleted, newest first.
func (c *Client) versionsBefore(ctx context.Context, subject string, version int) ([]int, error) {
	if version == 1 {
		return nil, nil
	}
	numbers, err := query(ctx, c, func(api *sr.Client) ([]int, error) {
		numbers, err := api.SubjectVersions(ctx, subject)
		if err != nil {
			return nil, c.lookupFailed(fmt.Sprintf("the versions of subject %.300q", subject), err)
		}
		return numbers, nil
	})
	if err != nil && !errors.Is(err, errNotFound) {
		return nil, err
	}
	slices.Sort(numbers)
	slices.Reverse(numbers)
	return slices.DeleteFunc(numbers, func(n int) bool { return n >= version }), nil
}

// byID returns a schema even if it is soft-deleted. subject, which may be empty, selects the context of the id. The
// errors are those of Client.version.
func (c *Client) byID(ctx context.Context, subject string, id int) (*schema, error) {
	if id <= 0 || id > math.MaxInt32 {
		return nil, errNotFound
	}
	if !isValidSubject(subject) {
		subject = ""
	}

	compiled, err := query(ctx, c, func(api *sr.Client) (*schema, error) {
		path := "/schemas/ids/" + strconv.Itoa(id)
		found, err := readSchema(sr.WithParams(ctx, sr.Subject(subject)), api, path, subject)
		if err != nil {
			return nil, c.lookupFailed(fmt.Sprintf("schema id %d", id), err)
		}
		found.ID = id
		found.Version = 0
		return c.compile(ctx, api, found)
	})
	if errors.Is(err, errNotFound) && subject != contextOf(subject) {
		// The record may have been published under another subject, so ask again with the context alone.
		return c.byID(ctx, contextOf(subject), id)
	}
	return compiled, err
}

// compile reads the schemas that s refers to, and builds its codec.
func (c *Client) compile(ctx context.Context, api *sr.Client, s registered) (*schema, error) {
	r := resolver{client: c, api: api, seen: map[string]bool{}}
	if err := r.resolve(ctx, s); err != nil {
		return nil, err
	}
	compiled, err := codec.Compile(s.Type.String(), s.Schema, r.references)
	if err != nil {
		return nil, &unusableError{err}
	}
	return &schema{
		id:      s.ID,
		version: s.Version,
		context: contextOf(s.Subject),
		kind:    s.Type.String(),
		text:    s.Schema,
		codec:   compiled,
	}, nil
}

// isValidSubject reports whether a request can name subject. An invalid request would look like an outage.
func isValidSubject(subject string) bool {
	switch subject {
	case "", ".", "..": // not a segment of a URL's path
		return false
	}
	if len(subject) > maxSubjectBytes || !utf8.ValidString(subject) {
		return false
	}
	return !slices.ContainsFunc([]byte(subject), isControl)
}

func isControl(b byte) bool { return b < ' ' || b == 0x7f }

// registered is the registry's description of a schema. The library's own type lacks the encoding rules.
type registered struct {
	Subject    string               `json:"subject"`
	Version    int                  `json:"version"`
	ID         int                  `json:"id"`
	Type       sr.SchemaType        `json:"schemaType"`
	Schema     string               `json:"schema"`
	References []sr.SchemaReference `json:"references"`
	Rules      ruleSet              `json:"ruleSet"`
}

func (r registered) isSameAs(known *schema) bool {
	return r.ID == known.id && r.Version == known.version && r.Schema == known.text
}

// readSchema reads the schema at path. It fails for a response that is JSON but not a schema, such as a proxy's.
//
// The result's Subject includes the registry context that the schema came from. That need not be the one asked for: if
// subject names no context and is missing from the default one, Confluent's server searches the others.
func readSchema(ctx context.Context, api *sr.Client, path, subject string) (registered, error) {
	var found registered
	if err := api.Do(ctx, http.MethodGet, path, nil, &found); err != nil {
		return registered{}, err
	}
	if found.Schema == "" {
		return registered{}, errNoSchema
	}
	found.Subject = inContextOf(subject, found.Subject)
	return found, nil
}

// readVersion reads the latest version unless version is positive.
func readVersion(ctx context.Context, api *sr.Client, subject string, version int) (registered, error) {
	name := "latest"
	if version > 0 {
		name = strconv.Itoa(version)
	}
	found, err := readSchema(ctx, api, "/subjects/"+url.PathEscape(subject)+"/versions/"+name, subject)
	if err != nil {
		return registered{}, err
	}
	if found.ID <= 0 {
		return registered{}, errNoSchema
	}
	return found, nil
}

const (
	requestTimeout   = 10 * time.Second // for each URL
	maxResponseBytes = 16 << 20
	maxRedirects     = 10
)

// query runs lookup on each URL in turn, beginning with the one in use, until a registry answers. That a schema is
// missing or invalid is an answer too. The library's own failover would move on only after a connection error.
func query[T any](ctx context.Context, c *Client, lookup func(*sr.Client) (T, error)) (result T, _ error) {
	for tried := 1; ; tried++ {
		api, err := c.open()
		if err != nil {
			return result, err
		}
		result, err = lookup(api)
		if !isRequestFailure(err) {
			return result, err
		}
		c.current = (c.current + 1) % len(c.URLs)
		if tried == len(c.URLs) || ctx.Err() != nil {
			return result, err
		}
	}
}

// open returns a client for the URL in use, with the current password and certificates. It does not connect.
func (c *Client) open() (*sr.Client, error) {
	conf, err := boundedfile.TLSConfig(c.CAFile, c.CertFile, c.KeyFile)
	if err != nil {
		const fix = "Point OUTBOXD_SCHEMA_REGISTRY_TLS_CA_FILE, _CERT_FILE and _KEY_FILE at readable PEM files. " +
			"A key must not have a passphrase."
		return nil, fault.New(fault.CodeSchemaUnavailable, fault.ExitFailure, err, "cannot load the TLS files for the Schema Registry",
			boundedfile.PEMFix(err, fix))
	}

	transport := limitedTransport{&http.Transport{
		Proxy:             http.ProxyFromEnvironment,
		TLSClientConfig:   conf,
		DisableKeepAlives: true,
	}}
	client := &http.Client{Transport: transport, Timeout: requestTimeout, CheckRedirect: checkRedirect}
	options := []sr.ClientOpt{sr.URLs(c.URLs[c.current]), sr.UserAgent("outboxd"), sr.HTTPClient(client)}
	if c.Credentials != nil {
		user, password, err := c.Credentials()
		if err != nil {
			const fix = "Check the files of the OUTBOXD_SCHEMA_REGISTRY_ variables."
			return nil, unavailable(fix, err, "cannot load the user and password for the Schema Registry")
		}
		options = append(options, sr.BasicAuth(user, password))
	}
	return sr.NewClient(options...)
}

// checkRedirect refuses to leave TLS, because net/http would send the password along to the same host.
func checkRedirect(next *http.Request, via []*http.Request) error {
	downgrade := via[len(via)-1].URL.Scheme == "https" && next.URL.Scheme != "https"
	if len(via) > maxRedirects || downgrade {
		return http.ErrUseLastResponse
	}
	return nil
}

// limitedTransport bounds the size of responses, which the library reads into memory.
type limitedTransport struct{ http.RoundTripper }

func (t limitedTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	response, err := t.RoundTripper.RoundTrip(r)
	if err == nil {
		response.Body = http.MaxBytesReader(nil, response.Body, maxResponseBytes)
	}
	return response, err
}
