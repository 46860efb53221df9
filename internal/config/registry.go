package config

import (
	"errors"
	"net/url"
	"slices"
	"strings"
)

// Registry holds the connection settings of the Schema Registry.
type Registry struct {
	URLs []string // without credentials; empty: none
	// Credentials is called for each request. If it is nil, requests are not authenticated.
	Credentials func() (user, password string, err error)

	CAFile, CertFile, KeyFile string // PEM; each may be empty
}

// Schema selects the registered schema of a table's payloads.
type Schema struct {
	Subject string // template
	Version int    // 0: the latest
}

const (
	registryPrefix = "OUTBOXD_SCHEMA_REGISTRY_"
	registryURL    = registryPrefix + "URL"
)

// UsesRegistry reports whether the payload format needs a Schema Registry.
func (e *Event) UsesRegistry() bool {
	return e.PayloadFormat == "avro" || e.PayloadFormat == "json-schema"
}

// UsesRegistry reports whether the payload format of any table needs a Schema Registry.
func (c *Config) UsesRegistry() bool {
	return c.Event.UsesRegistry() || slices.ContainsFunc(c.TableOverrides, func(t TableOverride) bool {
		return t.UsesRegistry()
	})
}

func registryVariables() []Variable {
	return []Variable{
		{
			Name:        registryURL,
			Unset:       "required by `avro` and `json-schema`",
			Secret:      true,
			Description: "Base URL of a registry with Confluent's API, or a list of them, which are tried in order.",
			kind: kind{"http[s]://[user:password@]host[:port][/path][,…]", func(c *Config, v string) (err error) {
				c.Registry.URLs, _, err = parseRegistryURLs(v)
				return err
			}},
		},
		{
			Name:        registryPrefix + "USER",
			Unset:       "the user in the URL",
			Secret:      true,
			Description: "User or API key for basic authentication.",
			kind: kind{"a name", func(c *Config, v string) error {
				if strings.Contains(v, ":") {
					return errors.New("has a colon: put the part after it in OUTBOXD_SCHEMA_REGISTRY_PASSWORD")
				}
				return nil
			}},
		},
		{
			Name:        registryPrefix + "PASSWORD",
			Unset:       "the password in the URL",
			Secret:      true,
			Description: "Password or API secret.",
			kind:        secretText(),
		},
		{
			Name:        registryPrefix + "TLS_CA_FILE",
			Unset:       "the system's root CAs",
			Description: "CA certificates for verifying the registry. All TLS files are in PEM format.",
			kind:        pemFile(func(c *Config) *string { return &c.Registry.CAFile }),
		},
		{
			Name:        registryPrefix + "TLS_CERT_FILE",
			Unset:       "no client certificate",
			Description: "Client certificate and any intermediates, for mutual TLS.",
			kind:        pemFile(func(c *Config) *string { return &c.Registry.CertFile }),
		},
		{
			Name:        registryPrefix + "TLS_KEY_FILE",
			Unset:       "no client certificate",
			Description: "Private key of the client certificate, without a passphrase.",
			kind:        pemFile(func(c *Config) *string { return &c.Registry.KeyFile }),
		},
	}
}

// parseRegistryURLs returns a list's URLs without their credentials, and the credentials that they share, or nil.
// Errors never include credentials.
func parseRegistryURLs(list string) (urls []string, login *url.Userinfo, _ error) {
	for text := range strings.SplitSeq(list, ",") {
		text = strings.TrimSpace(text)
		u, err := url.Parse(text)
		// An unencoded / ? # or comma in a password cuts the URL in the wrong place.
		garbled := err != nil || u.Host == "" || strings.Contains(u.Path+u.RawQuery+u.Fragment, "@")
		switch {
		case garbled && strings.Contains(list, "@"):
			return nil, nil, errors.New("cannot be parsed: start it with http:// or https://, and percent-encode % / ? # @ and , in the password or set OUTBOXD_SCHEMA_REGISTRY_PASSWORD")
		case !strings.Contains(text, "://"):
			return nil, nil, errors.New("does not start with http:// or https://")
		case err != nil, u.Hostname() == "", !isHTTP(u):
			return nil, nil, errors.New("is not an HTTP URL")
		case strings.ContainsAny(text, "?#"):
			return nil, nil, errors.New("has a query or a fragment")
		}

		if u.User != nil {
			if login != nil && u.User.String() != login.String() {
				return nil, nil, errors.New("has URLs with different credentials")
			}
			login = u.User
			u.User = nil
		}
		urls = append(urls, strings.TrimRight(u.String(), "/"))
	}
	return urls, login, nil
}

func isHTTP(u *url.URL) bool { return u.Scheme == "http" || u.Scheme == "https" }

// maskRegistryURLs returns a list of URLs with any credentials replaced by ***.
func maskRegistryURLs(list string) string {
	urls, login, err := parseRegistryURLs(list)
	switch {
	case err != nil:
		return "***"
	case login == nil:
		return list
	}
	return strings.ReplaceAll(strings.Join(urls, ","), "://", "://***@")
}

// checkRegistry sets the registry's credentials and checks that its settings are complete.
func (l *loader) checkRegistry() {
	r := &l.c.Registry
	switch {
	case l.hasProblem(registryURL):
		return
	case len(r.URLs) == 0:
		if l.c.UsesRegistry() {
			l.reject(registryURL, "is required if OUTBOXD_PAYLOAD_FORMAT is avro or json-schema", "")
		}
		return
	}

	given := l.settings[registryURL]
	user := l.settings[registryPrefix+"USER"]
	password := l.secretOf(registryPrefix + "PASSWORD")
	_, login, _ := parseRegistryURLs(given.value)         // an error has been ruled out above
	hasUser := user.value != "" || login.Username() != "" // Username accepts a nil login
	hasCredentials := password != nil || login != nil     // without a user, these can only be a password
	switch {
	case hasUser:
		r.Credentials = registryCredentials(given, user.secret, password)
	case hasCredentials && !l.hasProblem(registryPrefix+"USER"):
		l.reject(registryPrefix+"USER", "is required with a password", "")
	}

	if (r.CertFile == "") != (r.KeyFile == "") {
		l.reject(registryPrefix+"TLS_CERT_FILE", "and OUTBOXD_SCHEMA_REGISTRY_TLS_KEY_FILE must be set together", "")
	}
	hasPlainURL := slices.ContainsFunc(r.URLs, func(u string) bool { return !strings.HasPrefix(u, "https:") })
	if hasPlainURL && (r.CAFile != "" || r.CertFile != "") {
		l.reject(given.name, "uses http://, but TLS files are set for the registry", "https://…")
	}
}

// registryCredentials returns the function for Registry.Credentials. It reads each setting again on every call, because
// a secret's file may change. user and password, unless they are nil, override the credentials in the list of URLs.
func registryCredentials(list setting, user, password Secret) func() (string, string, error) {
	return func() (name, secret string, err error) {
		if user == nil || password == nil {
			name, secret, err = rereadRegistryURLs(list)
			if err != nil {
				return "", "", err
			}
		}
		if user != nil {
			name, err = user()
			if err != nil {
				return "", "", err
			}
		}
		if password != nil {
			secret, err = password()
		}
		return name, secret, err
	}
}

// rereadRegistryURLs returns the credentials that a list of URLs has now. They are empty if it has none.
func rereadRegistryURLs(list setting) (user, password string, _ error) {
	text, err := list.secret()
	if err != nil {
		return "", "", err
	}
	_, login, err := parseRegistryURLs(text)
	if err != nil {
		return "", "", errors.New(list.name + " " + err.Error())
	}
	password, _ = login.Password()
	return login.Username(), password, nil
}
