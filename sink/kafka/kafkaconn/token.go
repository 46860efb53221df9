package kafkaconn

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/boundedfile"
)

// TokenFile is the path of a file that holds an access token and that another process refreshes.
// It is read for every authentication.
type TokenFile string

// Token implements Tokens.
func (f TokenFile) Token(context.Context) (string, error) {
	token, err := f.read()
	if err != nil {
		return "", fault.Config(fault.CodeConfig,
			"Write an access token to the file named by OUTBOXD_KAFKA_SASL_OAUTH_TOKEN_FILE.",
			err, "cannot read the Kafka access token")
	}
	return token, nil
}

func (f TokenFile) read() (string, error) {
	content, err := boundedfile.ReadSecret(string(f))
	if err != nil {
		return "", err
	}
	token := strings.TrimSpace(strings.TrimPrefix(string(content), boundedfile.ByteOrderMark))
	if token == "" {
		return "", fmt.Errorf("file %q is empty", string(f))
	}
	if strings.ContainsFunc(token, func(r rune) bool { return r < ' ' || r > '~' }) {
		return "", fmt.Errorf("file %q is not a single line of printable ASCII", string(f))
	}
	return token, nil
}

// Refused implements Tokens.
func (TokenFile) Refused(string) {}

// ClientCredentials obtains access tokens with the OAuth 2.0 client credentials grant. All connections share one token
// for four fifths of its lifetime. It is safe for concurrent use.
type ClientCredentials struct {
	URL    string                 // token endpoint; redirects are not followed
	ID     string                 // client ID
	Secret func() (string, error) // called for every token request
	Scope  string                 // space-separated scopes; may be empty

	mu        sync.Mutex
	token     string
	refreshAt time.Time
}

const (
	tokenTimeout     = 8 * time.Second
	maxTokenResponse = 1 << 20
	defaultLifetime  = time.Minute // expires_in is optional
)

// Token implements Tokens. Errors that retrying cannot fix are of type *fault.Error.
func (c *ClientCredentials) Token(ctx context.Context) (string, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.token != "" && time.Now().Before(c.refreshAt) {
		return c.token, nil
	}
	token, err := c.request(ctx)
	if err != nil {
		return "", err
	}
	lifetime := time.Until(token.Expiry)
	if lifetime <= 0 {
		lifetime = defaultLifetime
	}
	c.token = token.AccessToken
	c.refreshAt = time.Now().Add(lifetime / 5 * 4)
	return c.token, nil
}

// Refused implements Tokens.
func (c *ClientCredentials) Refused(token string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.token == token {
		c.token = ""
	}
}

func (c *ClientCredentials) request(ctx context.Context) (*oauth2.Token, error) {
	secret, err := c.Secret()
	if err != nil {
		return nil, fault.Config(fault.CodeConfig,
			"Check OUTBOXD_KAFKA_SASL_OAUTH_CLIENT_SECRET_FILE and the file it names.",
			err, "cannot read the OAuth client secret")
	}
	ctx, cancel := context.WithTimeout(ctx, tokenTimeout)
	defer cancel()
	client := &http.Client{
		Transport: jsonTransport{},
		// Do not follow redirects: the secret is for this URL only.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	cfg := clientcredentials.Config{
		ClientID:     c.ID,
		ClientSecret: secret,
		TokenURL:     c.URL,
		Scopes:       strings.Fields(c.Scope),
		AuthStyle:    oauth2.AuthStyleInHeader,
	}
	token, err := cfg.Token(context.WithValue(ctx, oauth2.HTTPClient, client))
	if err != nil {
		return nil, tokenError(err)
	}
	return token, nil
}

// tokenError classifies an error from the oauth2 package. It wraps only transport errors, because the others can quote
// the response body.
func tokenError(err error) error {
	if _, ok := errors.AsType[*url.Error](err); ok {
		return fmt.Errorf("request an access token: %w", err)
	}
	if e, ok := errors.AsType[*oauth2.RetrieveError](err); ok {
		status := e.Response.StatusCode
		switch {
		case status >= 500 || status == http.StatusTooManyRequests:
			return fmt.Errorf("request an access token: the endpoint returned HTTP status %d", status)
		case status != http.StatusOK:
			return fault.Config(fault.CodeAccessDenied,
				"Check OUTBOXD_KAFKA_SASL_OAUTH_TOKEN_URL, _CLIENT_ID, _CLIENT_SECRET and _SCOPE against the OAuth server's settings.",
				nil, "the token endpoint rejected the request: HTTP status %d %.100q %.300q",
				status, e.ErrorCode, e.ErrorDescription)
		}
	}
	return fault.Config(fault.CodeConfig,
		"Set OUTBOXD_KAFKA_SASL_OAUTH_TOKEN_URL to the OAuth server's token endpoint.",
		nil, "the token URL is not a token endpoint: its response has no access_token")
}

// jsonTransport requests JSON and labels every response as JSON, because oauth2 parses text/plain as a form. It reads
// the body itself, so that a broken connection is a transport error.
type jsonTransport struct{}

func (jsonTransport) RoundTrip(request *http.Request) (*http.Response, error) {
	request = request.Clone(request.Context())
	request.Header.Set("Accept", "application/json")
	request.Close = true // token requests are minutes apart
	response, err := http.DefaultTransport.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	body, err := io.ReadAll(io.LimitReader(response.Body, maxTokenResponse))
	_ = response.Body.Close()
	if err != nil {
		return nil, err
	}
	response.Header.Set("Content-Type", "application/json")
	response.Body = io.NopCloser(bytes.NewReader(body))
	return response, nil
}
