package kafkaconn

import (
	"context"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/boundedfile"
)

// Security configures encryption, and who a client is to the brokers. The zero value uses neither TLS nor SASL.
//
// Files and secrets are read again for every connection and every authentication, so they can be rotated without a
// restart.
type Security struct {
	TLS  *TLS  // nil: plaintext
	SASL *SASL // nil: no SASL authentication
	// ClientID names the client in the brokers' logs, metrics and quotas. The default is outboxd.
	ClientID string
	// Shared has the connections that the connector's clients reuse, and what they know of the brokers.
	// nil: each client is on its own.
	Shared *Shared
}

// TLS configures TLS 1.2 or later. The files are in PEM format.
type TLS struct {
	CAFile     string // trusted certificate authorities; empty: the system's
	CertFile   string // client certificate; empty: none
	KeyFile    string // private key of the client certificate, without a passphrase
	ServerName string // name to verify in the brokers' certificates; empty: each broker's host
}

// Expiry returns when the certificate now in CertFile expires. It reports false if t is nil, no certificate is
// configured, or it cannot be read.
func (t *TLS) Expiry() (at time.Time, ok bool) {
	if t == nil || t.CertFile == "" {
		return time.Time{}, false
	}
	cert, err := boundedfile.KeyPair(t.CertFile, t.KeyFile)
	if err != nil || cert.Leaf == nil {
		return time.Time{}, false
	}
	return cert.Leaf.NotAfter, true
}

// Supported values of SASL.Mechanism.
const (
	Plain       = "PLAIN"
	ScramSHA256 = "SCRAM-SHA-256"
	ScramSHA512 = "SCRAM-SHA-512"
	OAuthBearer = "OAUTHBEARER"
)

// SASL configures SASL authentication. Password and Tokens must be safe for concurrent use.
type SASL struct {
	// Mechanism is Plain, ScramSHA256, ScramSHA512 or OAuthBearer.
	Mechanism string
	// Username is used by PLAIN and SCRAM.
	Username string
	// Password is called for every PLAIN or SCRAM authentication.
	Password func() (string, error)
	// Tokens supplies the access token for OAUTHBEARER. See TokenFile and ClientCredentials.
	Tokens Tokens
	// AWSIAM declares that Tokens signs for Amazon MSK's IAM access control. Errors then name IAM policy actions
	// instead of ACLs.
	AWSIAM bool
	// Extensions are sent with the access token (KIP-342).
	Extensions map[string]string
	// AllowPlaintext permits PLAIN and OAUTHBEARER without TLS. By default their secrets are sent unencrypted only to a
	// loopback address.
	AllowPlaintext bool

	// PasswordFix says how to correct a rejected Password. It may be empty.
	PasswordFix fault.Advice
}

// Tokens is a source of OAuth access tokens.
type Tokens interface {
	// Token is called for every authentication.
	Token(ctx context.Context) (string, error)
	// Refused is called when a broker rejects a token, so that a cached one can be discarded.
	Refused(token string)
}
