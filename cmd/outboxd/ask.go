package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/admin"
	"github.com/outboxd/outboxd/internal/app"
	"github.com/outboxd/outboxd/internal/config"
)

const (
	askTimeout = 10 * time.Second
	// actTimeout is longer than an instance takes for an action.
	actTimeout = 75 * time.Second
	answerMost = 64 << 20 // bytes; a parked event is part of some
)

// tell has the running instance do an action, and gives its answer. arguments is
// a struct with JSON names.
func (p *process) tell(ctx context.Context, action, reason string, arguments, answer any) error {
	body, err := json.Marshal(map[string]any{"actor": app.Actor(), "reason": reason, "arguments": arguments})
	if err != nil {
		return fmt.Errorf("make the request: %w", err)
	}
	return p.action(ctx, http.MethodPost, action, bytes.NewReader(body), answer)
}

// inquire asks the running instance by an action that changes nothing.
func (p *process) inquire(ctx context.Context, action string, arguments url.Values, answer any) error {
	return p.action(ctx, http.MethodGet, action+"?"+arguments.Encode(), nil, answer)
}

func (p *process) action(ctx context.Context, method, action string, body io.Reader, result any) error {
	if p.cfg.HTTPToken == nil {
		return fault.Config(fault.CodeConfig, "Set OUTBOXD_HTTP_TOKEN, or OUTBOXD_HTTP_TOKEN_FILE, to the same for both, the running instance and this command.", nil, "there is no OUTBOXD_HTTP_TOKEN, and only with it a running instance takes orders")
	}
	ctx, cancel := context.WithTimeout(ctx, actTimeout)
	defer cancel()
	a, err := p.ask(ctx, method, "/actions/"+action, p.cfg.HTTPToken, body)
	if err != nil {
		return err
	}
	if a.code == http.StatusOK {
		if err := json.Unmarshal(a.body, result); err != nil {
			return fmt.Errorf("what answers at %s is no outboxd: %w", a.url, err)
		}
		return nil
	}
	var r admin.Refusal
	_ = json.Unmarshal(a.body, &r) // else it is empty
	switch {
	case a.code == http.StatusForbidden, a.code == http.StatusUnauthorized:
		return fault.Config(fault.CodeConfig, "Set OUTBOXD_HTTP_TOKEN, or OUTBOXD_HTTP_TOKEN_FILE, to the same for both, the running instance and this command.", nil, "%s refuses (%d): %s", a.url, a.code, r.Error)
	case r.Code != "":
		return &fault.Error{Code: r.Code, Exit: r.Exit, Found: r.Found, Fix: r.Fix}
	}
	return fmt.Errorf("ask %s: it answers %d: %s", a.url, a.code, orNothing(r.Error))
}

func orNothing(s string) string {
	if s == "" {
		return "nothing that is of outboxd"
	}
	return s
}

// reply is what an instance answered.
type reply struct {
	url  string
	code int
	body []byte
}

// errNobody is why a request has no reply: nothing listens at the address.
var errNobody = errors.New("no instance")

// ask sends one request to the instance that runs with the same environment.
func (p *process) ask(ctx context.Context, method, target string, token config.Secret, body io.Reader) (reply, error) {
	if p.cfg.HTTPAddr == "" {
		return reply{}, fault.Config(fault.CodeConfig, "Set OUTBOXD_HTTP_ADDR for both, the running instance and this command.", nil, "OUTBOXD_HTTP_ADDR is off, so there is nobody to ask")
	}
	address := "http://" + dialable(p.cfg.HTTPAddr) + target
	r, err := http.NewRequestWithContext(ctx, method, address, body)
	if err != nil {
		return reply{}, fmt.Errorf("ask %s: %w", address, err)
	}
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set(admin.NameHeader, p.cfg.Name)
	if token != nil {
		secret, err := token()
		if err != nil {
			return reply{}, fault.Config(fault.CodeConfig, "Give a file that holds the token, as the running instance has it.", err, "the token can't be read")
		}
		r.Header.Set("Authorization", "Bearer "+secret)
	}
	client := http.Client{Transport: &http.Transport{}} // no proxy stands between us and this machine
	a, err := client.Do(r)
	if errors.Is(err, context.Canceled) { // by a signal
		return reply{}, &fault.Error{
			Code: fault.CodeNotReached, Exit: fault.ExitFailure, Found: "interrupted before an answer came from " + address,
			Fix: "What was asked for may be done all the same: see outboxd status.",
		}
	}
	if err != nil {
		nobody := &fault.Error{
			Code: fault.CodeNotReached, Exit: fault.ExitFailure, Found: "no instance answers at " + address, Err: err,
			Fix: "Start one, or set OUTBOXD_HTTP_ADDR to the address where it listens.",
		}
		if op := (*net.OpError)(nil); errors.As(err, &op) && op.Op == "dial" {
			nobody.Err = fmt.Errorf("%w: %w", errNobody, err)
		}
		return reply{}, nobody
	}
	defer a.Body.Close()
	content, err := io.ReadAll(io.LimitReader(a.Body, answerMost))
	if err != nil {
		return reply{}, fmt.Errorf("ask %s: %w", address, err)
	}
	return reply{address, a.StatusCode, content}, nil
}

// dialable gives the address to ask of one that is listened on.
func dialable(addr string) string {
	host, port, err := net.SplitHostPort(addr)
	if ip := net.ParseIP(host); err == nil && (host == "" || ip != nil && ip.IsUnspecified()) {
		return net.JoinHostPort("localhost", port)
	}
	return addr
}
