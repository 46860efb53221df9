package config

import (
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"
)

const (
	kafkaBrokers = "OUTBOXD_KAFKA_BROKERS"
	kafkaTLS     = "OUTBOXD_KAFKA_TLS"
)

var (
	// afterPort matches a port and a separator other than a comma, as in "a:9092 b:9092" or "a:9092;b:9092".
	afterPort = regexp.MustCompile(`(:[0-9]+)[\s;]+`)
	// listenerPrefix matches the name of a Kafka listener before an address, as in SASL_SSL://host:9093.
	listenerPrefix = regexp.MustCompile(`([A-Za-z][\w+.-]*)://`)
	// tlsListener matches the listener names that imply TLS. SECURE does, but INSECURE and UNSECURE do not.
	tlsListener  = regexp.MustCompile(`(?i)SSL|TLS|(^|[^N])SECURE|^KAFKAS$`)
	saslListener = regexp.MustCompile(`(?i)SASL`)
)

// parseBrokers parses a broker list. It removes listener names, which applyListeners interprets.
func parseBrokers(s string) ([]string, error) {
	if strings.Contains(s, "Endpoint=sb://") {
		return nil, errors.New("is an Event Hubs connection string, which belongs in OUTBOXD_KAFKA_SASL_PASSWORD; use its host name with port 9093")
	}

	commaSeparated := afterPort.ReplaceAllString(s, "$1,")
	var brokers []string
	for entry := range strings.SplitSeq(commaSeparated, ",") {
		entry = strings.TrimSpace(entry)
		if entry == "" {
			continue
		}
		broker, err := parseBroker(entry)
		if err != nil {
			return nil, err
		}
		if !slices.Contains(brokers, broker) {
			brokers = append(brokers, broker)
		}
	}
	if len(brokers) == 0 {
		return nil, errNoHost
	}
	return brokers, nil
}

// parseBroker converts [LISTENER://]host[:port] to host:port. The port defaults to 9092, or to 9093 for Azure Event
// Hubs.
func parseBroker(entry string) (string, error) {
	if m := listenerPrefix.FindStringSubmatch(entry); m != nil && strings.HasPrefix(entry, m[0]) {
		if name := strings.ToLower(m[1]); name == "http" || name == "https" {
			return "", errors.New("is an HTTP URL, but outboxd needs the brokers' own addresses, not a REST endpoint")
		}
		entry = strings.TrimSuffix(entry[len(m[0]):], "/")
	}
	if strings.Contains(entry, "@") {
		return "", errors.New("must not contain credentials; use OUTBOXD_KAFKA_SASL_USERNAME and _PASSWORD")
	}
	host, port, err := splitHostPort(entry)
	if err != nil {
		return "", err
	}

	if port == "" {
		port = "9092"
		if strings.HasSuffix(strings.ToLower(host), ".servicebus.windows.net") {
			port = "9093"
		}
	}
	return net.JoinHostPort(host, port), nil
}

// applyListeners makes the security settings at least as strong as the brokers' listener names say.
func (l *loader) applyListeners() {
	brokers := l.settings[kafkaBrokers]
	security := &l.c.Kafka.Security
	var tls, plain, sasl string // a prefix of each type, such as "SSL://"; empty if the list has none
	for _, m := range listenerPrefix.FindAllStringSubmatch(brokers.value, -1) {
		prefix, listener := m[0], m[1]
		if tlsListener.MatchString(listener) {
			tls = prefix
		} else {
			plain = prefix
		}
		if saslListener.MatchString(listener) {
			sasl = prefix
		}
	}

	// A variable that has been reported as invalid already is not reported again.
	if tls != "" && !security.TLS && !l.hasProblem(kafkaTLS) {
		switch {
		case plain != "":
			l.reject(brokers.name, fmt.Sprintf("mixes %s and %s listeners", tls, plain), "the addresses of one listener")
		case l.isSet(kafkaTLS):
			l.reject(kafkaTLS, fmt.Sprintf("is off, but %s names a %s listener", brokers.name, tls), "on, or unset")
		default:
			security.TLS = true
			l.recordDerived(kafkaTLS, "on")
		}
	}

	if sasl != "" && security.Mechanism == "" && !l.hasProblem(saslMechanism) {
		l.reject(saslMechanism, fmt.Sprintf("is required by the %s listener in %s", sasl, brokers.name), definition(l.vars, saslMechanism).expected)
	}
}
