package config

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/internal/base/boundedfile"
)

// Secret returns the current value of a secret. A secret file is reread on each call, so it can be rotated without a
// restart.
type Secret func() (string, error)

func staticSecret(s string) Secret { return func() (string, error) { return s, nil } }

// fileSecret returns a Secret that reads the file at path. name is the variable, which decides what is trimmed.
func fileSecret(name, path string) Secret {
	return func() (string, error) {
		b, err := boundedfile.ReadSecret(path)
		if err != nil {
			return "", fmt.Errorf("read secret: %w", err)
		}
		s := trimSecret(name, string(b))
		if s == "" {
			return "", fmt.Errorf("read secret: file %q is empty", path)
		}
		return s, nil
	}
}

// trimSecret removes from a file's content what cannot be part of the variable's value.
func trimSecret(name, content string) string {
	switch {
	case strings.HasSuffix(name, "_URL"):
		return trimURL(content)
	case strings.HasSuffix(name, "_USER"):
		return strings.TrimSpace(strings.TrimPrefix(content, boundedfile.ByteOrderMark))
	case name == "OUTBOXD_HTTP_TOKEN":
		return trimBearerToken(content)
	}
	// A password can contain anything, and the server's may have been set from this same file.
	return strings.TrimSuffix(strings.TrimSuffix(content, "\n"), "\r")
}

// trimBearerToken removes trailing white space, which a client could not send in an HTTP header.
func trimBearerToken(token string) string { return strings.TrimRight(token, " \t\r\n") }

// warnOfPadding reports invisible characters that trimSecret had to keep, because they usually make a login fail.
func (l *loader) warnOfPadding(v *Variable, s setting) {
	var padding string
	switch {
	case strings.HasSuffix(v.Name, "_URL"):
		return
	case strings.HasPrefix(s.value, boundedfile.ByteOrderMark):
		padding = "a byte order mark"
	case s.value != strings.TrimSpace(s.value):
		padding = "white space at its start or end, besides one final line break"
	default:
		return
	}
	l.warn(s.name, fmt.Sprintf("names a file with %s; that is used as part of the secret, so remove it if authentication fails", padding))
}

var (
	// urlPassword matches ://user:password@ anywhere in a text.
	urlPassword = regexp.MustCompile(`(://[^:@/\s]*):\S+@`)
	// credentials matches user:password@ in an address, which need not have a scheme.
	credentials = regexp.MustCompile(`(^|://)([^:@/,]*):[^/].*@`)
	// secretInQuery matches a URL parameter whose name suggests a secret, such as ?client_secret=….
	secretInQuery = regexp.MustCompile(`(?i)([?&][^=&]*(?:secret|pass|token|key|assertion)[^=&]*=)[^&]*`)
)

// mask returns value with any secret replaced by ***. It also allows for a secret that was put in the wrong variable.
func mask(v *Variable, value string) string {
	// The brokers may have been given a connection string of Azure Event Hubs, or a login.
	if v.Name == kafkaBrokers && (strings.Contains(value, "SharedAccess") || strings.Contains(value, "@")) {
		return "***"
	}

	switch {
	case value == "":
		return ""
	case strings.HasSuffix(v.Name, "_TOKEN"+fileSuffix):
		return boundedfile.DisplaySecretPath(value)
	case strings.HasSuffix(v.Name, fileSuffix):
		return boundedfile.DisplayPath(value)
	case !v.Secret:
		return MaskURLPasswords(value)
	}

	// Of a secret, only the harmless parts of a valid URL are shown.
	if v.Name == registryURL {
		return maskRegistryURLs(value)
	}
	if a, err := parseURL(value); err == nil && strings.HasSuffix(v.Name, "_URL") {
		return a.masked()
	}
	return "***"
}

// MaskURLPasswords hides the password of each URL in a text where none is expected.
func MaskURLPasswords(text string) string { return urlPassword.ReplaceAllString(text, "$1:***@") }

// maskCredentials hides credentials that were put in v by mistake. v is an address that should have none, so it is not
// treated as a secret. Its value is masked in the problems and in the list of settings that the loader has recorded.
func (l *loader) maskCredentials(v *Variable) {
	hide := func(name string, value *string) {
		if slices.Contains(v.names(), name) {
			*value = credentials.ReplaceAllString(*value, "$1$2:***@")
			*value = secretInQuery.ReplaceAllString(*value, "$1***")
		}
	}
	for i := range l.problems {
		hide(l.problems[i].Name, &l.problems[i].Value)
	}
	for i := range l.c.values {
		hide(l.c.values[i].Name, &l.c.values[i].Value)
	}
}
