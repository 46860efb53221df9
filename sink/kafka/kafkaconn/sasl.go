package kafkaconn

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/IBM/sarama"
	"github.com/xdg-go/scram"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/login"
)

const (
	// minReauthInterval exceeds the one second within which a broker refuses to reauthenticate.
	minReauthInterval = 1050 * time.Millisecond
	// sessionMargin lets a request sent just before reauthentication arrive while the session is valid.
	sessionMargin = time.Second
)

// authenticate performs SASL authentication on a connection with no outstanding requests. It returns when to
// reauthenticate, or the zero time if the session does not expire. A positive brokerTimeout bounds the exchange with
// the broker, but not the time to obtain credentials.
func authenticate(ctx context.Context, security Security, c net.Conn, address string, brokerTimeout time.Duration) (time.Time, error) {
	sasl := security.SASL
	if security.TLS == nil { // the type of c does not tell, because the pool wraps it
		if err := checkPlaintext(sasl, c.RemoteAddr(), address); err != nil {
			return time.Time{}, err
		}
	}
	// When ctx ends, a deadline in the past interrupts the exchange.
	stop := context.AfterFunc(ctx, func() { _ = c.SetDeadline(time.Unix(1, 0)) })
	defer stop()

	broker := requester{c, clientID(security)}
	// An error skips the remaining steps, but is returned only after a refused token has been reported below.
	first, next, err := startExchange(ctx, sasl) // before the handshake, because getting a token can be slow
	if err == nil {
		err = selectMechanism(ctx, broker, sasl.Mechanism, brokerTimeout)
	}
	var lifetime time.Duration
	var challenged bool
	if err == nil {
		lifetime, challenged, err = runExchange(broker, first, next)
	}

	// Tell the token source if the broker has refused its token. Apache Kafka refuses by sending a challenge, and may
	// delay the error that follows. Amazon MSK sends only the error.
	authErr, isAuthErr := errors.AsType[authenticationError](err)
	refused := challenged || (isAuthErr && authErr.blamesCredentials())
	if sasl.Mechanism == OAuthBearer && refused {
		sasl.Tokens.Refused(bearerToken(first))
	}
	if err != nil {
		return time.Time{}, err
	}
	return reauthTime(lifetime), nil
}

// selectMechanism performs the SASL handshake. If brokerTimeout is positive, it first sets the connection's deadline,
// which also covers the exchange that follows.
func selectMechanism(ctx context.Context, c requester, mechanism string, brokerTimeout time.Duration) error {
	if brokerTimeout > 0 {
		if err := c.SetDeadline(time.Now().Add(brokerTimeout)); err != nil {
			return err
		}
	}
	if err := ctx.Err(); err != nil { // the new deadline may have overwritten the one set on cancellation
		return err
	}
	return saslHandshake(c, mechanism)
}

// runExchange sends message, passes the broker's response to next, and sends what next returns, until that is nil.
// It returns the session's lifetime. challenged reports whether any response had data, and is valid even after an
// error.
func runExchange(c requester, message []byte, next exchangeStep) (lifetime time.Duration, challenged bool, err error) {
	for message != nil {
		var challenge []byte
		challenge, lifetime, err = saslAuthenticate(c, message)
		if err != nil {
			return 0, challenged, err
		}
		challenged = challenged || len(challenge) > 0
		message, err = next(challenge)
		if err != nil {
			return 0, challenged, err
		}
	}
	return lifetime, challenged, nil
}

// reauthTime returns when to renew a session that begins now, or the zero time if its lifetime is unlimited.
func reauthTime(lifetime time.Duration) time.Time {
	if lifetime <= 0 {
		return time.Time{}
	}
	// Like the Java client, renew at 85 to 95% of the lifetime, so that connections do not all renew together.
	after := time.Duration(float64(lifetime) * (0.85 + rand.Float64()*0.1))
	after = min(after, lifetime-sessionMargin)
	return time.Now().Add(max(after, minReauthInterval))
}

// checkPlaintext refuses to send a reusable secret unencrypted to another host.
func checkPlaintext(sasl *SASL, remote net.Addr, address string) error {
	sendsSecret := sasl.Mechanism == Plain || sasl.Mechanism == OAuthBearer
	if sasl.AllowPlaintext || !sendsSecret || login.Local(remote) {
		return nil
	}
	return fault.Config(fault.CodeConfig,
		"Set OUTBOXD_KAFKA_TLS=on or use SCRAM-SHA-512. If the network itself is encrypted, set OUTBOXD_KAFKA_ALLOW_PLAINTEXT=true.",
		nil, "SASL mechanism %s would send a secret unencrypted to broker %s", sasl.Mechanism, address)
}

// exchangeStep returns the reply to a broker's challenge, or nil when the exchange is complete.
type exchangeStep func(challenge []byte) ([]byte, error)

// startExchange returns the mechanism's initial message and the function that continues it.
func startExchange(ctx context.Context, sasl *SASL) ([]byte, exchangeStep, error) {
	if sasl.Mechanism == OAuthBearer {
		return startOAuthBearer(ctx, sasl)
	}
	password, err := sasl.Password()
	if err != nil {
		return nil, nil, fault.Config(fault.CodeConfig,
			"Check OUTBOXD_KAFKA_SASL_PASSWORD_FILE and the file it names.",
			err, "cannot read the Kafka password")
	}
	if sasl.Mechanism == Plain {
		// PLAIN is a single message (RFC 4616): an empty authorization identity, the user and the password.
		done := func([]byte) ([]byte, error) { return nil, nil }
		return []byte("\x00" + sasl.Username + "\x00" + password), done, nil
	}
	return startSCRAM(sasl, password)
}

func startSCRAM(sasl *SASL, password string) ([]byte, exchangeStep, error) {
	hash := scram.SHA512
	if sasl.Mechanism == ScramSHA256 {
		hash = scram.SHA256
	}
	client, err := hash.NewClient(sasl.Username, password, "")
	if err != nil { // not wrapped: it only reports a prohibited character
		return nil, nil, fault.Config(fault.CodeConfig, "Remove control characters from the user name and password.",
			nil, "the user name or password contains characters that %s does not allow", sasl.Mechanism)
	}
	conversation := client.NewConversation()
	first, err := conversation.Step("")
	next := func(challenge []byte) ([]byte, error) {
		reply, err := conversation.Step(string(challenge))
		switch {
		case err != nil:
			return nil, fmt.Errorf("%s: %w", sasl.Mechanism, err)
		case conversation.Done():
			return nil, nil
		}
		return []byte(reply), nil
	}
	return []byte(first), next, err
}

// bearerPrefix starts the initial message of OAUTHBEARER. Each NAME=VALUE in it ends with \x01, and so does the list.
const bearerPrefix = "n,,\x01auth=Bearer "

// bearerToken returns the token in the initial message of OAUTHBEARER.
func bearerToken(message []byte) string {
	token, _, _ := strings.Cut(string(message[len(bearerPrefix):]), "\x01")
	return token
}

// startOAuthBearer implements RFC 7628 with the extensions of KIP-342.
func startOAuthBearer(ctx context.Context, sasl *SASL) ([]byte, exchangeStep, error) {
	token, err := sasl.Tokens.Token(ctx)
	if err != nil {
		return nil, nil, err
	}
	first := []byte(bearerPrefix + token)
	for _, name := range slices.Sorted(maps.Keys(sasl.Extensions)) {
		first = append(first, "\x01"+name+"="+sasl.Extensions[name]...)
	}
	first = append(first, "\x01\x01"...)

	rejected := false
	next := func(challenge []byte) ([]byte, error) {
		switch {
		case len(challenge) == 0:
			return nil, nil
		case rejected:
			return nil, errors.New("the broker continued the SASL exchange after rejecting the token")
		}
		// A challenge is a rejection. The client acknowledges it with one byte, and the broker then returns the error.
		rejected = true
		return []byte{1}, nil
	}
	return first, next, nil
}

// saslRequestVersion is the version of both the SaslHandshake and the SaslAuthenticate request, which every broker
// since Kafka 2.2 supports. sarama's implementation of them cannot be used: it is not exported, and reads the
// credentials only once.
const saslRequestVersion = 1

// saslHandshake selects a mechanism. It returns a mechanismError if the broker does not support it.
func saslHandshake(c requester, mechanism string) error {
	d, err := c.roundTrip(apiSASLHandshake, saslRequestVersion, appendString(nil, mechanism))
	if err != nil {
		return err
	}
	code := sarama.KError(d.int16())
	var enabled []string
	for n := d.int32(); n > 0 && !d.truncated; n-- {
		enabled = append(enabled, d.string())
	}
	switch {
	case d.truncated:
		return io.ErrUnexpectedEOF
	case code == sarama.ErrUnsupportedSASLMechanism:
		slices.Sort(enabled)
		return mechanismError{requested: mechanism, enabled: enabled}
	case code == sarama.ErrIllegalSASLState:
		return errSASLDisabled
	case code != 0:
		return fmt.Errorf("SASL handshake: the broker returned error code %d", int16(code))
	}
	return nil
}

// saslAuthenticate sends one message of an exchange. It returns the broker's challenge and the session lifetime (0:
// unlimited), or an authenticationError if the credentials are rejected.
func saslAuthenticate(c requester, message []byte) ([]byte, time.Duration, error) {
	body := binary.BigEndian.AppendUint32(nil, uint32(len(message)))
	body = append(body, message...)
	d, err := c.roundTrip(apiSASLAuthenticate, saslRequestVersion, body)
	if err != nil {
		return nil, 0, err
	}
	code := sarama.KError(d.int16())
	reason := d.string()
	challenge := d.bytes()
	lifetimeMillis := d.int64()
	switch {
	case code == sarama.ErrSASLAuthenticationFailed:
		return nil, 0, authenticationError(reason)
	case code != 0:
		return nil, 0, fmt.Errorf("SASL authentication: the broker returned error code %d: %.300q", int16(code), reason)
	case d.truncated:
		return nil, 0, io.ErrUnexpectedEOF
	}
	const maxMillis = math.MaxInt64 / int64(time.Millisecond) // more would overflow a Duration
	return challenge, time.Duration(min(lifetimeMillis, maxMillis)) * time.Millisecond, nil
}

var errSASLDisabled = errors.New("SASL is not enabled on this listener")

// mechanismError reports a SASL mechanism that the broker does not support.
type mechanismError struct {
	requested string
	enabled   []string
}

func (e mechanismError) Error() string {
	return fmt.Sprintf("the broker does not support SASL mechanism %s; it offers %q", e.requested, e.enabled)
}

// authenticationError is a broker's reason for rejecting credentials.
type authenticationError string

func (e authenticationError) Error() string { return fmt.Sprintf("broker message: %.300q", string(e)) }

// rateLimited reports whether MSK rejected the connection because too many are being opened.
func (e authenticationError) rateLimited() bool {
	return strings.Contains(string(e), "Too many connects")
}

// temporary reports whether a later attempt can succeed with the same settings. MSK answers "Session too short" if the
// temporary AWS credentials are about to expire.
func (e authenticationError) temporary() bool {
	return e.rateLimited() || strings.Contains(string(e), "Session too short")
}

// blamesCredentials reports whether the same credentials would be rejected on another connection.
func (e authenticationError) blamesCredentials() bool {
	return !e.rateLimited() && !strings.Contains(string(e), "Cannot change principals")
}
