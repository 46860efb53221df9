package kafkaconn

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/outboxd/outboxd/fault"
)

// diagnose converts an error caused by the TLS or SASL settings to a *fault.Error that names the setting. If the broker
// only closed the connection, it probes the listener to find out why. Other errors are returned unchanged, and callers
// retry them.
func (d *dialer) diagnose(ctx context.Context, address string, err error) error {
	// If err is of another type, mechanism and rejection are zero values, which match none of their cases below.
	mechanism, _ := errors.AsType[mechanismError](err)
	rejection, rejected := errors.AsType[authenticationError](err)
	_, handshakeFailed := errors.AsType[handshakeError](err)
	switch {
	case fault.As(err) != nil || d.lifetime.Err() != nil: // already explained, or caused by shutting down
		return err
	case errors.As(err, new(*url.Error)): // from the HTTP request for a token, which says nothing about the broker
		return err
	case errors.Is(err, errTLSAlert): // in response to an unencrypted request
		return fault.Config(fault.CodeConfig,
			"Set OUTBOXD_KAFKA_TLS=on, or point OUTBOXD_KAFKA_BROKERS at a plaintext listener.",
			err, "broker %s requires TLS", address)
	case len(mechanism.enabled) > 0:
		enabled := strings.Join(mechanism.enabled, ", ")
		return fault.New(fault.CodeAccessDenied, fault.ExitConfig, nil,
			fmt.Sprintf("broker %s does not support SASL mechanism %s", address, mechanism.requested),
			fault.Detail("It offers %s.", enabled),
			fault.Do("Set OUTBOXD_KAFKA_SASL_MECHANISM to one of: %s.", enabled))
	case errors.Is(err, errSASLDisabled):
		return fault.Config(fault.CodeConfig,
			"Unset the OUTBOXD_KAFKA_SASL_* variables, or point OUTBOXD_KAFKA_BROKERS at a SASL listener.",
			nil, "broker %s: %v", address, errSASLDisabled)
	case rejection.rateLimited():
		return fmt.Errorf("broker %s is limiting the rate of new connections: %w", address, err)
	case rejection.temporary():
		return fmt.Errorf("broker %s needs credentials that are not about to expire: %w", address, err)
	case rejected:
		return d.credentialsFault(address, err)
	case errors.As(err, new(tls.RecordHeaderError)):
		return tlsDisabledFault(address, err)
	// crypto/tls has no error types for the next two cases.
	case handshakeFailed && strings.Contains(err.Error(), "protocol version"):
		return fault.Config(fault.CodeConfig, "Add TLSv1.2 or TLSv1.3 to the broker's ssl.enabled.protocols.",
			err, "broker %s does not support TLS 1.2 or later", address)
	case strings.Contains(err.Error(), "remote error: tls: "):
		return clientCertificateFault(d.TLS, address, err)
	case handshakeFailed:
		return d.diagnoseHandshake(ctx, address, err)
	case closedByPeer(err):
		return d.diagnoseDisconnect(ctx, address, err)
	}
	return err
}

// diagnoseDisconnect finds out whether a broker closed the connection because it requires SASL. If not, it returns err.
func (d *dialer) diagnoseDisconnect(ctx context.Context, address string, err error) error {
	// Missing SASL is not the cause if SASL is configured, or if an earlier connection has served requests without it.
	if d.SASL != nil || d.established.Load() {
		return err
	}
	mechanisms := d.requiredMechanisms(ctx, address)
	if len(mechanisms) == 0 {
		return err
	}
	return fault.Config(fault.CodeAccessDenied,
		"Set OUTBOXD_KAFKA_SASL_MECHANISM to one of "+strings.Join(mechanisms, ", ")+", with its credentials.",
		err, "broker %s requires SASL authentication, but OUTBOXD_KAFKA_SASL_MECHANISM is not set", address)
}

// diagnoseHandshake explains a failed TLS handshake: the broker's certificate is invalid, or the listener has no TLS.
func (d *dialer) diagnoseHandshake(ctx context.Context, address string, err error) error {
	var invalid x509.CertificateInvalidError
	switch {
	case errors.As(err, new(x509.UnknownAuthorityError)) && d.TLS.CAFile != "":
		return fault.New(fault.CodeConfig, fault.ExitConfig, err,
			fmt.Sprintf("OUTBOXD_KAFKA_TLS_CA_FILE lacks the CA that signed the certificate of broker %s", address),
			fault.Detail("File %q is for another cluster, or out of date.", d.TLS.CAFile), caFileFix)
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired && d.TLS.CAFile != "" && !presented(err, invalid.Cert):
		return fault.New(fault.CodeConfig, fault.ExitConfig, err,
			"the CA's certificate in OUTBOXD_KAFKA_TLS_CA_FILE has expired or is not valid yet",
			caFileFix, fault.Do("If it is current, correct this host's clock."))
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return fault.Config(fault.CodeConfig,
			"Set OUTBOXD_KAFKA_TLS_CA_FILE to the certificate of the CA that signed the brokers' certificates.",
			err, "the certificate of broker %s is signed by an untrusted authority", address)
	case errors.As(err, new(x509.HostnameError)):
		return fault.Config(fault.CodeConfig,
			"Use the names from the brokers' certificates in OUTBOXD_KAFKA_BROKERS and advertised.listeners, or set OUTBOXD_KAFKA_TLS_SERVER_NAME.",
			err, "the certificate of broker %s was issued for another name", address)
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		return fault.Config(fault.CodeConfig, "Renew the broker's certificate, or correct this host's clock.",
			err, "the certificate of broker %s has expired or is not valid yet", address)
	case errors.As(err, new(*tls.CertificateVerificationError)):
		return fault.Config(fault.CodeConfig, "Replace the broker's certificate.",
			err, "the certificate of broker %s failed verification", address)
	case closedByPeer(err) && !d.established.Load():
		// No connection has worked so far, so try without TLS settings. A listener that answers then is plaintext.
		if probeErr := d.probe(ctx, address, nil, emptyRequest(apiVersions)); probeErr == nil {
			return tlsDisabledFault(address, err)
		}
	}
	return fmt.Errorf("broker %s: %w", address, err)
}

var caFileFix = fault.Do("Add the current certificate of the brokers' CA to OUTBOXD_KAFKA_TLS_CA_FILE. A running instance rereads the file for each connection.")

// presented reports whether the broker sent cert in the handshake that failed with err.
func presented(err error, cert *x509.Certificate) bool {
	failure, ok := errors.AsType[*tls.CertificateVerificationError](err)
	return ok && slices.ContainsFunc(failure.UnverifiedCertificates, cert.Equal)
}

func tlsDisabledFault(address string, err error) error {
	return fault.Config(fault.CodeConfig, "Unset OUTBOXD_KAFKA_TLS, or point OUTBOXD_KAFKA_BROKERS at a TLS listener.",
		err, "broker %s: TLS is not enabled on this listener", address)
}

// clientCertificateFault explains a TLS alert from the broker, which usually concerns the client certificate.
func clientCertificateFault(settings *TLS, address string, err error) error {
	if settings.CertFile == "" {
		return fault.Config(fault.CodeAccessDenied,
			"The broker probably requires one: set OUTBOXD_KAFKA_TLS_CERT_FILE and OUTBOXD_KAFKA_TLS_KEY_FILE.",
			err, "broker %s rejected the TLS handshake, and no client certificate is set", address)
	}
	expired := ""
	if at, ok := settings.Expiry(); ok && time.Now().After(at) {
		expired = ", which expired at " + at.UTC().Format(time.RFC3339)
	}
	return fault.Config(fault.CodeAccessDenied,
		"Put a valid certificate, from a CA in the broker's ssl.truststore, in the files named by OUTBOXD_KAFKA_TLS_CERT_FILE and OUTBOXD_KAFKA_TLS_KEY_FILE.",
		err, "broker %s rejected the TLS handshake, probably because of the client certificate%s", address, expired)
}

// credentialsFault returns the fault for rejected credentials, with a fix in the terms of the provider.
func (c Cluster) credentialsFault(address string, err error) error {
	sasl := c.SASL
	if sasl.Mechanism == OAuthBearer {
		fix := "Check the token against the broker's settings (audience, issuer, scope, signing keys), and check the clocks."
		switch {
		case c.UsesIAM():
			fix = "Allow kafka-cluster:Connect on the cluster in the IAM policy, use the brokers of the IAM listener (port 9098, or 9198 for public access), and check the region and the clock."
		case c.EventHubs():
			fix = "Set OUTBOXD_KAFKA_SASL_OAUTH_SCOPE to https://, the namespace's host name and /.default, and use the tenant's oauth2/v2.0/token endpoint."
		case c.confluentCloud():
			fix = "Set OUTBOXD_KAFKA_SASL_OAUTH_EXTENSIONS=logicalCluster=CLUSTER-ID,identityPoolId=POOL-ID, and check the token against the identity pool's filter."
		}
		return fault.Config(fault.CodeAccessDenied, fix,
			err, "broker %s rejected %s authentication", address, sasl.Mechanism)
	}
	password := fault.Do("Check the password in OUTBOXD_KAFKA_SASL_PASSWORD or its file.")
	if len(sasl.PasswordFix.Fix) > 0 {
		password = sasl.PasswordFix
	}
	fix := fault.Join(password,
		fault.Do("Then check OUTBOXD_KAFKA_SASL_USERNAME, and that the user has %s credentials in Kafka.", sasl.Mechanism))
	if c.EventHubs() {
		fix = fault.Do("Set OUTBOXD_KAFKA_SASL_USERNAME to the literal text '%s', and OUTBOXD_KAFKA_SASL_PASSWORD(_FILE) to the namespace's whole connection string.", eventHubsUser)
	}
	return fault.New(fault.CodeAccessDenied, fault.ExitConfig, err,
		fmt.Sprintf("broker %s rejected %s authentication for user %q", address, sasl.Mechanism, sasl.Username), fix)
}

// requiredMechanisms returns a listener's SASL mechanisms if it refuses unauthenticated requests.
func (d *dialer) requiredMechanisms(ctx context.Context, address string) []string {
	if d.probe(ctx, address, d.TLS, emptyRequest(apiListGroups)) == nil {
		return nil
	}
	// Asked for a mechanism that does not exist, the broker lists the ones that it has.
	err := d.probe(ctx, address, d.TLS, func(c requester) error { return saslHandshake(c, "-") })
	unsupported, _ := errors.AsType[mechanismError](err)
	return unsupported.enabled
}

// probe runs request on a new, unauthenticated connection. If settings is nil, the connection has no TLS.
func (d *dialer) probe(ctx context.Context, address string, settings *TLS, request func(requester) error) error {
	c, err := dialTransport(ctx, address, settings)
	if err != nil {
		return err
	}
	defer c.Close()
	stop := context.AfterFunc(ctx, func() { _ = c.Close() })
	defer stop()
	return request(requester{c, clientID(d.Security)})
}

// emptyRequest returns a request for probe that sends version 0 of an API, without a body.
func emptyRequest(apiKey int16) func(requester) error {
	return func(c requester) error {
		_, err := c.roundTrip(apiKey, 0, nil)
		return err
	}
}

func closedByPeer(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET)
}

// AdvertisedError is a failure to connect to an address that the brokers advertise, as opposed to one that the user has
// configured. It counts as temporary, because the address may be right and its broker merely down.
type AdvertisedError struct {
	Address string
	Err     error
}

func (e *AdvertisedError) Error() string {
	return fmt.Sprintf("cannot reach %s, an address from the brokers' advertised.listeners: %v", e.Address, e.Err)
}

func (e *AdvertisedError) Unwrap() error { return e.Err }

// Advice says what to do about the error.
func (e *AdvertisedError) Advice() string {
	return fmt.Sprintf("Kafka has told outboxd to connect to %s. If that broker is running, set its advertised.listeners to an address that this host can reach, or connect through a listener that advertises one.",
		e.Address)
}

// attribute returns an *AdvertisedError if err is a failure to open a connection to an address that is not a bootstrap
// address, and otherwise err.
func (c Cluster) attribute(address string, err error) error {
	failure, _ := errors.AsType[*net.OpError](err)
	if failure == nil || failure.Op != "dial" || slices.Contains(c.Brokers, address) {
		return err
	}
	return &AdvertisedError{Address: address, Err: err}
}
