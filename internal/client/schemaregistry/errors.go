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
	"github.com/outboxd/outboxd/internal/client/schemaregistry/codec"
	"github.com/outboxd/outboxd/sink"
)

// Reasons for rejecting an event, reported in sink.Refusal.Reason. The values are stable.
const (
	ReasonMismatch       = "schema_mismatch" // the payload does not fit the schema
	ReasonUnknownSubject = "unknown_subject" // the subject, or its pinned version, is not registered
	ReasonBadSchema      = "bad_schema"      // the schema is invalid, or of another type than the payload format
)

// mismatch returns the rejection of one payload that does not fit a schema.
func (s selector) mismatch(with *schema, cause error) *sink.Refusal {
	fix := "Register a version of the subject that accepts the payload."
	if s.version != 0 {
		fix = "Set OUTBOXD_SCHEMA_VERSION to a version that accepts the payload."
	}
	return &sink.Refusal{
		Reason: ReasonMismatch,
		Detail: fmt.Sprintf("the payload does not fit %s: %v", s.describe(with), cause),
		Fix:    fix,
	}
}

// problem examines found and err, the results of looking up a schema. It returns nil if the schema is usable, and
// otherwise a rejection that applies to all events of the subject.
func (s selector) problem(found *schema, err error) *sink.Refusal {
	what := fmt.Sprintf("subject %.300q", s.subject)
	if s.version != 0 {
		what = fmt.Sprintf("version %d of %s", s.version, what)
	}

	switch {
	case errors.Is(err, errNotFound):
		return &sink.Refusal{
			Reason:    ReasonUnknownSubject,
			TopicWide: true,
			Detail:    what + " is not in the Schema Registry",
			Fix:       "Register the schema, or correct OUTBOXD_SCHEMA_SUBJECT and OUTBOXD_SCHEMA_VERSION. If the schema is there, grant outboxd's registry user read access to the subject, because Karapace reports one that the user may not read as missing.",
		}
	case errors.Is(err, errHasRule):
		return &sink.Refusal{
			Reason:    ReasonBadSchema,
			TopicWide: true,
			Detail:    fmt.Sprintf("the schema of %s cannot be used: %s", what, err),
			Fix:       "Let the application store the serialized value and set OUTBOXD_PAYLOAD_FORMAT=raw, or register a version without the rule.",
		}
	case err != nil:
		return &sink.Refusal{
			Reason:    ReasonBadSchema,
			TopicWide: true,
			Detail:    fmt.Sprintf("the schema of %s cannot be used: %.500s", what, err),
			Fix:       "Register a valid Avro or JSON schema, or select another with OUTBOXD_SCHEMA_SUBJECT and OUTBOXD_SCHEMA_VERSION.",
		}
	case found.kind != s.kind:
		format := map[string]string{codec.Avro: "avro", codec.JSONSchema: "json-schema"}
		return &sink.Refusal{
			Reason:    ReasonBadSchema,
			TopicWide: true,
			Detail:    fmt.Sprintf("%s has a schema of type %s, but the payload format is %s", what, found.kind, format[s.kind]),
			Fix:       fmt.Sprintf("Set OUTBOXD_PAYLOAD_FORMAT to %s, or select another subject with OUTBOXD_SCHEMA_SUBJECT.", format[found.kind]),
		}
	}
	return nil
}

var (
	// errNotFound is the registry's statement that a subject, version or id does not exist. Karapace makes it also
	// for one that the user may not read.
	errNotFound = errors.New("it is not in the Schema Registry, or the user may not read it")
	errNoSchema = errors.New("the response contains no schema")
)

// unusableError says why a registered schema cannot encode anything.
type unusableError struct{ error }

func (e *unusableError) Unwrap() error { return e.error }

// isRequestFailure reports whether err means that the registry gave no answer, so that a retry may succeed. It is
// false for nil, and for the answers that a schema is missing or unusable.
func isRequestFailure(err error) bool {
	if err == nil || errors.Is(err, errNotFound) {
		return false
	}
	_, unusable := errors.AsType[*unusableError](err)
	return !unusable
}

// unavailable returns the fault for a schema that cannot be had at present. Unlike most faults, it is retried.
func unavailable(fix string, cause error, found string, args ...any) *fault.Error {
	return fault.New(fault.CodeSchemaUnavailable, fault.ExitFailure, cause, fmt.Sprintf(found, args...), fault.Text(fix))
}

// lookupFailed is requestFailed, except that it returns errNotFound if the item does not exist. Only the registry's own
// error codes prove that: a plain 404 can come from a proxy or a wrong path.
func (c *Client) lookupFailed(what string, err error) error {
	if response, ok := errors.AsType[*sr.ResponseError](err); ok {
		switch response.ErrorCode {
		case sr.ErrSubjectNotFound.Code, sr.ErrVersionNotFound.Code,
			sr.ErrSchemaNotFound.Code, sr.ErrInvalidSubject.Code:
			return errNotFound
		}
	}
	return c.requestFailed(what, err)
}

// requestFailed explains a failed request. what names the item that was requested, and may be empty. The fault neither
// quotes the response nor wraps err, because a response could echo the credentials.
func (c *Client) requestFailed(what string, err error) *fault.Error {
	cause, fix := explainFailure(err)
	urls := strings.Join(c.URLs, ", ")
	if what == "" {
		return unavailable(fix, nil, "cannot use the Schema Registry at %s: %s", urls, cause)
	}
	return unavailable(fix, nil, "cannot read %s from the Schema Registry at %s: %s", what, urls, cause)
}

const (
	fixWrongURL    = "Check OUTBOXD_SCHEMA_REGISTRY_URL: it must be the base URL of Confluent's API, including any path such as Apicurio's /apis/ccompat/v7."
	fixUnreachable = "Check that the registry is running and that OUTBOXD_SCHEMA_REGISTRY_URL is reachable from this host."
)

func explainFailure(err error) (cause, fix string) {
	if response, ok := errors.AsType[*sr.ResponseError](err); ok {
		return explainStatus(response.StatusCode)
	}
	if request, ok := errors.AsType[*url.Error](err); ok {
		err = request.Err // without the method and the URL
	}

	if isForeignResponse(err) {
		return "the response is not from a Schema Registry", fixWrongURL
	}
	if errors.Is(err, http.ErrSchemeMismatch) {
		return "the server does not use TLS", "Use http:// in OUTBOXD_SCHEMA_REGISTRY_URL, or the registry's TLS port."
	}
	if certificate, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		fix = "Set OUTBOXD_SCHEMA_REGISTRY_TLS_CA_FILE to the CA of the registry's certificate, and use a host name that the certificate lists."
		return certificate.Error(), fix
	}

	network, isNetwork := errors.AsType[*net.OpError](err)
	if isNetwork && network.Op == "remote error" { // the server sent a TLS alert
		fix = "Set OUTBOXD_SCHEMA_REGISTRY_TLS_CERT_FILE and OUTBOXD_SCHEMA_REGISTRY_TLS_KEY_FILE to a client certificate that the registry trusts."
		return network.Error(), fix
	}
	if timeout, ok := errors.AsType[net.Error](err); ok && timeout.Timeout() {
		return "no response in time", fixUnreachable
	}
	if isNetwork { // without the local port, so that a repeated failure has the same text
		return network.Err.Error(), fixUnreachable
	}
	return fmt.Sprintf("%.200s", err), fixUnreachable
}

// explainStatus is explainFailure for a response with an HTTP error status.
func explainStatus(code int) (cause, fix string) {
	status := strings.TrimSpace(fmt.Sprintf("HTTP %d %s", code, http.StatusText(code)))
	switch {
	case code == http.StatusUnauthorized:
		fix = "Check OUTBOXD_SCHEMA_REGISTRY_USER and OUTBOXD_SCHEMA_REGISTRY_PASSWORD."
		return fmt.Sprintf("authentication failed (%s)", status), fix
	case code == http.StatusForbidden:
		fix = "Check OUTBOXD_SCHEMA_REGISTRY_USER and OUTBOXD_SCHEMA_REGISTRY_PASSWORD, and grant that user read access to the subjects."
		return fmt.Sprintf("access is denied (%s)", status), fix
	case code == http.StatusTooManyRequests, code == http.StatusRequestTimeout, code >= http.StatusInternalServerError:
		return status, "Check the registry's health and its log."
	}
	return status, fixWrongURL
}

// isForeignResponse reports whether err says that a response was not the JSON that a registry sends.
func isForeignResponse(err error) bool {
	_, malformed := errors.AsType[*json.SyntaxError](err)
	_, mistyped := errors.AsType[*json.UnmarshalTypeError](err)
	return malformed || mistyped || errors.Is(err, errNoSchema)
}
