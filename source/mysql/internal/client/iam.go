package client

import (
	"crypto/tls"
	"errors"
	"slices"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/fault"
)

// requireTLS rules out an unencrypted connection for AWS IAM authentication, in which the server asks for the token in
// clear text (mysql_clear_password). It raises the mode PREFERRED to REQUIRED.
func (e *endpoint) requireTLS() error {
	isUnixSocket := func(addr string) bool { return strings.Contains(addr, "/") }
	if e.ssl.mode == "DISABLED" || slices.ContainsFunc(e.addrs, isUnixSocket) {
		const fix = "use the RDS endpoint and ssl-mode=VERIFY_IDENTITY in the database URL"
		return fault.Config(fault.CodeConfig, fix, nil,
			"IAM authentication requires TLS, but ssl-mode is DISABLED or the host is a Unix socket")
	}
	if e.ssl.mode == "PREFERRED" {
		e.ssl.mode = "REQUIRED"
	}
	return nil
}

// explainIAM is Explain for the error of connecting with a token.
func explainIAM(user string, err error) error {
	code := ErrorCode(err)
	switch {
	case code == mysql.ER_ACCESS_DENIED_ERROR, code == mysql.ER_PLUGIN_IS_NOT_LOADED:
		const fix = "enable IAM database authentication on the instance or cluster, create the user with IDENTIFIED WITH AWSAuthenticationPlugin AS 'RDS', allow rds-db:connect for this user in the IAM policy, and connect to the RDS endpoint itself, not to a DNS alias"
		return fault.Config(fault.CodeAccessDenied, fix, err, "IAM authentication failed for user %q", user)

	case errors.As(err, new(*tls.CertificateVerificationError)):
		const fix = "download https://truststore.pki.rds.amazonaws.com/global/global-bundle.pem, set ssl-ca to its path, and connect to the RDS endpoint itself"
		return fault.Config(fault.CodeConfig, fix, err, "the server's certificate could not be verified")

	case lacksTLS(err):
		const fix = "connect to the RDS endpoint itself, or unset OUTBOXD_SOURCE_AUTH"
		return fault.Config(fault.CodeConfig, fix, err, "the server offers no TLS, but IAM authentication requires it")
	}
	return Explain(err)
}
