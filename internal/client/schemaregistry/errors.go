package schemaregistry

import (
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"

	"github.com/twmb/franz-go/pkg/sr"

	"github.com/outboxd/outboxd/fault"
)

// Reasons for rejecting an event, reported in sink.Refusal.Reason. The values are stable.
const (
	ReasonMismatch       = "schema_mismatch" // the payload does not fit the schema
	ReasonUnknownSubject = "unknown_subject" // the subject, or its pinned version, is not registered
	ReasonBadSchema      = "bad_schema"      // the schema is invalid, or of another type than the payload format
)

var (
	// errNotFound is the registry's statement that a subject, version or id does not exist.
	errNotFound = errors.New("it is not in the Schema Registry")
	errNoSchema = errors.New("the response contains no schema")
)

// unusableError says why a registered schema cannot encode anything.
type unusableError struct{ error }

func (e *unusableError) Unwrap() error { return e.error }

// isFinal reports whether err is the result of a lookup, rather than a failure to get one.
func isFinal(err error) bool {
	_, unusable := errors.AsType[*unusableError](err)
	return unusable || errors.Is(err, errNotFound)
}

func unavailable(fix string, cause error, found string, args ...any) *fault.Error {
	return &fault.Error{Code: fault.CodeSchemaUnavailable, Exit: fault.ExitFailure, Found: fmt.Sprintf(found, args...), Fix: fix, Err: cause}
}

// lookupFailed returns errNotFound or a fault. Only the registry's own error codes prove that something does not exist:
// a plain 404 can come from a proxy or a wrong path.
func (c *Client) lookupFailed(what string, err error) error {
	if response, ok := errors.AsType[*sr.ResponseError](err); ok {
		switch response.ErrorCode {
		case sr.ErrSubjectNotFound.Code, sr.ErrVersionNotFound.Code, sr.ErrSchemaNotFound.Code, sr.ErrInvalidSubject.Code:
			return errNotFound
		}
	}
	return c.requestFailed(what, err)
}

// requestFailed explains a failed request for what, which may be empty. It never quotes a response, which could echo
// the credentials.
func (c *Client) requestFailed(what string, err error) *fault.Error {
	const wrongURL = "Check OUTBOXD_SCHEMA_REGISTRY_URL: it must be the base URL of Confluent's API, including any path such as Apicurio's /apis/ccompat/v7."
	failed := func(cause, fix string) *fault.Error {
		registry := "the Schema Registry at " + strings.Join(c.URLs, ", ")
		if what == "" {
			return unavailable(fix, nil, "cannot use %s: %s", registry, cause)
		}
		return unavailable(fix, nil, "cannot read %s from %s: %s", what, registry, cause)
	}
	if response, ok := errors.AsType[*sr.ResponseError](err); ok {
		status := strings.TrimSpace(fmt.Sprintf("HTTP %d %s", response.StatusCode, http.StatusText(response.StatusCode)))
		switch code := response.StatusCode; {
		case code == http.StatusUnauthorized:
			return failed("authentication failed ("+status+")", "Check OUTBOXD_SCHEMA_REGISTRY_USER and OUTBOXD_SCHEMA_REGISTRY_PASSWORD.")
		case code == http.StatusForbidden:
			return failed("access is denied ("+status+")", "Check OUTBOXD_SCHEMA_REGISTRY_USER and OUTBOXD_SCHEMA_REGISTRY_PASSWORD, and grant that user read access to the subjects.")
		case code == http.StatusTooManyRequests || code == http.StatusRequestTimeout || code >= http.StatusInternalServerError:
			return failed(status, "Check the registry's health and its log.")
		}
		return failed(status, wrongURL)
	}
	if request, ok := errors.AsType[*url.Error](err); ok {
		err = request.Err
	}
	const unreachable = "Check that the registry is running and that OUTBOXD_SCHEMA_REGISTRY_URL is reachable from this host."
	var (
		syntax      *json.SyntaxError
		mistyped    *json.UnmarshalTypeError
		certificate *tls.CertificateVerificationError
		network     *net.OpError
		timeout     net.Error
	)
	switch {
	case errors.As(err, &syntax), errors.As(err, &mistyped), errors.Is(err, errNoSchema):
		return failed("the response is not from a Schema Registry", wrongURL)
	case errors.Is(err, http.ErrSchemeMismatch):
		return failed("the server does not use TLS", "Use http:// in OUTBOXD_SCHEMA_REGISTRY_URL, or the registry's TLS port.")
	case errors.As(err, &certificate):
		return failed(certificate.Error(), "Set OUTBOXD_SCHEMA_REGISTRY_TLS_CA_FILE to the CA of the registry's certificate, and use a host name that the certificate lists.")
	case errors.As(err, &network) && network.Op == "remote error":
		return failed(network.Error(), "Set OUTBOXD_SCHEMA_REGISTRY_TLS_CERT_FILE and OUTBOXD_SCHEMA_REGISTRY_TLS_KEY_FILE to a client certificate that the registry trusts.")
	case errors.As(err, &timeout) && timeout.Timeout():
		return failed("no response in time", unreachable)
	case network != nil: // without the local port, so that a repeated failure has the same text
		return failed(network.Err.Error(), unreachable)
	}
	return failed(fmt.Sprintf("%.200s", err), unreachable)
}
