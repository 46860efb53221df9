package schemaregistry

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/sr"

	"github.com/outboxd/outboxd/internal/boundedfile"
	"github.com/outboxd/outboxd/internal/schemaregistry/codec"
)

const (
	requestTimeout   = 10 * time.Second // for each URL
	maxResponseBytes = 16 << 20
	maxReferences    = 1000 // of one schema, direct or not
	maxSubjectBytes  = 1000
)

// Client reads schemas. It keeps no connection, and rereads the password and the TLS files for each lookup.
type Client struct {
	URLs     []string               // without credentials; they are tried in order until one responds
	User     string                 // empty: no authentication
	Password func() (string, error) // may be nil

	CAFile, CertFile, KeyFile string // PEM; each may be empty
}

// Ping checks that a registry responds and accepts the credentials.
func (c *Client) Ping(ctx context.Context) error {
	api, err := c.open()
	if err != nil {
		return err
	}
	_, err = api.Subjects(ctx)
	if response, ok := errors.AsType[*sr.ResponseError](err); ok && response.StatusCode == http.StatusForbidden {
		_, err = api.SupportedTypes(ctx) // the user may be limited to its own subjects
	}
	if err != nil {
		return c.requestFailed("", err)
	}
	return nil
}

// version returns a version of a subject, or its latest if version is 0. It returns known, which may be nil, if that is
// the same schema. The error is errNotFound, an *unusableError or a *fault.Error.
func (c *Client) version(ctx context.Context, subject string, version int, known *schema) (*schema, error) {
	if subject == "" || subject == "." || subject == ".." || len(subject) > maxSubjectBytes || !utf8.ValidString(subject) || slices.ContainsFunc([]byte(subject), isControl) {
		return nil, errNotFound // the request would be invalid, which would look like an outage
	}
	api, err := c.open()
	if err != nil {
		return nil, err
	}
	if version == 0 {
		version = -1
	}
	found, err := api.SchemaByVersion(ctx, subject, version)
	if err == nil && (found.ID <= 0 || found.Schema.Schema == "") {
		err = errNoSchema
	}
	switch {
	case err != nil:
		return nil, c.lookupFailed(fmt.Sprintf("subject %.300q", subject), err)
	case found.SchemaRuleSet != nil && slices.ContainsFunc(found.SchemaRuleSet.DomainRules, encrypts):
		return nil, &unusableError{errors.New("it has an encryption rule, and outboxd would publish those fields unencrypted")}
	case known != nil && known.id == found.ID && known.version == found.Version && known.text == found.Schema.Schema:
		return known, nil
	}
	return c.compile(ctx, api, found)
}

func encrypts(r sr.SchemaRule) bool { return r.Type == "ENCRYPT" && !r.Disabled }

func isControl(b byte) bool { return b < ' ' || b == 0x7f }

// versionsBefore returns the usable versions of a subject that precede version and are not deleted, newest first.
func (c *Client) versionsBefore(ctx context.Context, subject string, version int) ([]*schema, error) {
	api, err := c.open()
	if err != nil {
		return nil, err
	}
	numbers, err := api.SubjectVersions(ctx, subject)
	if err != nil {
		return nil, c.requestFailed(fmt.Sprintf("the versions of subject %.300q", subject), err)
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
	api, err := c.open()
	if err != nil {
		return nil, err
	}
	found, err := api.SchemaByID(ctx, id)
	if err == nil && found.Schema == "" {
		err = errNoSchema
	}
	if err != nil {
		return nil, c.lookupFailed(fmt.Sprintf("schema id %d", id), err)
	}
	return c.compile(ctx, api, sr.SubjectSchema{ID: id, Schema: found})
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
			found, err := api.SchemaByVersion(sr.WithParams(ctx, sr.ShowDeleted), r.Subject, r.Version)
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

// open returns a client with the current password and certificates. It does not connect.
func (c *Client) open() (*sr.Client, error) {
	conf, err := c.tlsConfig()
	if err != nil {
		return nil, unavailable("Point OUTBOXD_SCHEMA_REGISTRY_TLS_CA_FILE, _CERT_FILE and _KEY_FILE at readable PEM files. A key must not have a passphrase.", err,
			"cannot load the TLS files for the Schema Registry")
	}
	transport := limitedTransport{&http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: conf, DisableKeepAlives: true}}
	options := []sr.ClientOpt{sr.URLs(slices.Clone(c.URLs)...), sr.UserAgent("outboxd"), sr.HTTPClient(&http.Client{Transport: transport, Timeout: requestTimeout})}
	if c.User != "" {
		password := ""
		if c.Password != nil {
			if password, err = c.Password(); err != nil {
				return nil, unavailable("Check OUTBOXD_SCHEMA_REGISTRY_PASSWORD_FILE.", err, "cannot load the password for the Schema Registry")
			}
		}
		options = append(options, sr.BasicAuth(c.User, password))
	}
	return sr.NewClient(options...)
}

func (c *Client) tlsConfig() (*tls.Config, error) {
	conf := &tls.Config{MinVersion: tls.VersionTLS12}
	if c.CAFile != "" {
		pem, err := boundedfile.Read(c.CAFile, boundedfile.PEM)
		if err != nil {
			return nil, err
		}
		if conf.RootCAs = x509.NewCertPool(); !conf.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("file %q contains no PEM certificate", c.CAFile)
		}
	}
	if c.CertFile != "" {
		cert, err := boundedfile.KeyPair(c.CertFile, c.KeyFile)
		if err != nil {
			return nil, err
		}
		conf.Certificates = []tls.Certificate{cert}
	}
	return conf, nil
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
