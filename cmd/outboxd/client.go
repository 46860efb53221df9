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
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/server/admin"
	"github.com/outboxd/outboxd/internal/server/control"
)

const (
	statusTimeout    = 10 * time.Second
	actionTimeout    = 75 * time.Second // longer than the server's limit for an action
	maxResponseBytes = 64 << 20         // a response may contain parked events

	tokenFix   = "Set OUTBOXD_HTTP_TOKEN or OUTBOXD_HTTP_TOKEN_FILE to the same token for the running instance and for this command."
	addressFix = "Set OUTBOXD_HTTP_ADDR to this connector's address. If another program has its port, choose a free one, for the instance and for this command."
)

// errNoInstance means that nothing accepts connections at OUTBOXD_HTTP_ADDR.
var errNoInstance = errors.New("connection failed")

// standbyFault marks the refusal of a standby that knows the active instance.
type standbyFault struct {
	error
	response admin.ActionError
}

func (e standbyFault) Unwrap() error { return e.error }

// client sends HTTP requests to the running instance that has the same configuration. An action is an operation that
// the instance serves at /actions/NAME, such as a pause.
type client struct{ cfg *config.Config }

// post executes an action that changes something. It encodes arguments and decodes result as JSON.
func (c client) post(ctx context.Context, action, reason string, arguments, result any) error {
	body, err := json.Marshal(map[string]any{"actor": command.Actor(), "reason": reason, "arguments": arguments})
	if err != nil {
		return fmt.Errorf("encode request: %w", err)
	}
	return c.call(ctx, http.MethodPost, action, bytes.NewReader(body), result)
}

// get executes a read-only action.
func (c client) get(ctx context.Context, action string, arguments url.Values, result any) error {
	return c.call(ctx, http.MethodGet, action+"?"+arguments.Encode(), nil, result)
}

// call sends a request to /actions/. If the action fails with a fault, it returns that fault.
func (c client) call(ctx context.Context, method, action string, body io.Reader, result any) error {
	if c.cfg.HTTPToken == nil {
		return fault.Config(fault.CodeConfig, tokenFix, nil,
			"OUTBOXD_HTTP_TOKEN is not set, and a running instance accepts no commands without it")
	}
	ctx, cancel := context.WithTimeout(ctx, actionTimeout)
	defer cancel()
	resp, err := c.do(ctx, method, "/actions/"+action, c.cfg.HTTPToken, body)
	if err != nil {
		return err
	}
	if resp.code != http.StatusOK {
		return resp.failure()
	}
	if err := json.Unmarshal(resp.body, result); err != nil {
		return resp.notOutboxd(err)
	}
	return nil
}

// notOutboxd returns the fault for another program's response. cause may be nil.
func (r response) notOutboxd(cause error) error {
	return fault.New(fault.CodeUnexpected, fault.ExitFailure, cause,
		fmt.Sprintf("the service at %s is not outboxd (HTTP %d)", r.url, r.code), fault.Do(addressFix))
}

// ownError decodes an error of outboxd, and reports false if the body is something else.
func (r response) ownError() (admin.ActionError, bool) {
	var body struct {
		admin.ActionError
		Status any // Spring Boot's errors have the key "error" too, but also this one
	}
	err := json.Unmarshal(r.body, &body)
	isPlainError := body.Error != "" && body.Code == "" && body.Status == nil
	return body.ActionError, err == nil && (body.Exit != 0 || isPlainError)
}

// failure returns the error in a response that is not a success.
func (r response) failure() error {
	failure, own := r.ownError()
	reason := errors.New(failure.Error)
	denied := fmt.Sprintf("%s denied the request (HTTP %d)", r.url, r.code)
	switch {
	case !own && (r.code == http.StatusUnauthorized || r.code == http.StatusForbidden):
		return fault.New(fault.CodeConfig, fault.ExitConfig, nil, denied,
			fault.Detail("The response is from another program or a proxy, not from outboxd."), fault.Do(addressFix))
	case !own:
		return r.notOutboxd(nil)
	case r.code == http.StatusUnauthorized:
		return fault.New(fault.CodeConfig, fault.ExitConfig, reason, denied, fault.Do(tokenFix))
	case r.code == http.StatusForbidden: // commands are disabled, or the host name is not listed
		return fault.New(fault.CodeConfig, fault.ExitConfig, reason, denied,
			fault.Do("Set the variable that the cause names, and restart the instance."))
	case failure.Code != "" && failure.Active != nil:
		return standbyFault{failure.Fault(), failure}
	case failure.Code != "":
		return failure.Fault()
	case r.code == http.StatusNotFound: // from another version, or from a program whose errors look alike
		return fault.New(fault.CodeUnexpected, fault.ExitFailure, reason, r.url+" returned HTTP 404",
			fault.Do("Check that OUTBOXD_HTTP_ADDR is the address of an instance of this version."))
	}
	return fmt.Errorf("%s returned HTTP %d: %w", r.url, r.code, reason)
}

// status returns the body of /status, after checking that it comes from the configured connector.
func (c client) status(ctx context.Context) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	resp, err := c.do(ctx, http.MethodGet, "/status", c.cfg.HTTPViewToken, nil)
	_, own := resp.ownError()
	switch {
	case err != nil:
		return nil, err
	case resp.code == http.StatusUnauthorized && own:
		return nil, fault.Config(fault.CodeConfig,
			"Set OUTBOXD_HTTP_VIEW_TOKEN to the token of the running instance.", nil,
			"%s requires the view token", resp.url)
	case resp.code == http.StatusForbidden: // the same fault as for an action, but status has always exited with 1
		f := fault.As(resp.failure())
		f.Code, f.Exit = fault.CodeUnexpected, fault.ExitFailure
		return nil, f
	case resp.code != http.StatusOK:
		return nil, resp.failure()
	}

	const fix = "Set OUTBOXD_HTTP_ADDR to this connector's address, or run the command with the environment of the connector you mean."
	var s struct{ Name, Sentence string } // Sentence summarizes the status, and outboxd never leaves it empty
	if err := json.Unmarshal(resp.body, &s); err != nil || s.Sentence == "" {
		return nil, resp.notOutboxd(nil)
	}
	if c.cfg.Name != "" && s.Name != c.cfg.Name {
		return nil, fault.Config(fault.CodeConfig, fix, nil,
			"%s belongs to connector %.64q, not %q", resp.url, s.Name, c.cfg.Name)
	}
	return resp.body, nil
}

// countParked returns the number of parked entries. Listing thousands is slow, so it first asks for the status. Only
// the list says why an instance cannot tell.
func (c client) countParked(ctx context.Context) (int, error) {
	var s admin.Status
	if body, err := c.status(ctx); err == nil && json.Unmarshal(body, &s) == nil && s.State == "active" && s.Parked.Aggregates > 0 {
		return s.Parked.Aggregates, nil
	}
	entries, err := c.parkedEntries(ctx)
	return len(entries), err
}

func (c client) parkedEntries(ctx context.Context) (entries []control.ParkedEntry, err error) {
	err = c.get(ctx, "parked-list", nil, &entries)
	return entries, err
}

type response struct {
	url  string
	code int
	body []byte
}

// do sends one request and reads its response, whatever the status code. token may be nil.
func (c client) do(ctx context.Context, method, target string, token config.Secret, body io.Reader) (response, error) {
	if c.cfg.HTTPAddr == "" {
		return response{}, fault.Config(fault.CodeConfig,
			"Set OUTBOXD_HTTP_ADDR for the running instance and for this command.", nil,
			"OUTBOXD_HTTP_ADDR is off, so the running instance cannot be reached")
	}
	address := "http://" + dialAddress(c.cfg.HTTPAddr) + target
	req, err := http.NewRequestWithContext(ctx, method, address, body)
	if err != nil {
		return response{}, fmt.Errorf("request %s: %w", address, err)
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set(admin.NameHeader, c.cfg.Name)
	if token != nil {
		secret, err := token()
		if err != nil {
			return response{}, fault.Config(fault.CodeConfig,
				"Point the token variable at a readable file with the running instance's token.", err,
				"the token cannot be read")
		}
		req.Header.Set("Authorization", "Bearer "+secret)
	}

	direct := http.Client{Transport: &http.Transport{}} // ignores HTTP_PROXY
	resp, err := direct.Do(req)
	if errors.Is(err, context.Canceled) { // by a signal
		return response{}, fault.New(fault.CodeNotReached, fault.ExitFailure, nil, "interrupted before "+address+" responded",
			fault.Run("The command may still take effect. To find out, run:", "outboxd status"))
	}
	if err != nil {
		if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "dial" {
			err = fmt.Errorf("%w: %w", errNoInstance, err)
		}
		return response{}, fault.New(fault.CodeNotReached, fault.ExitFailure, err, "no instance responds at "+address,
			fault.Do("Start outboxd, or set OUTBOXD_HTTP_ADDR to the address on which it listens."),
			fault.Do("If it has exited by itself, first apply the fix at the end of its log."))
	}
	defer resp.Body.Close()
	content, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes))
	if err != nil {
		return response{}, fmt.Errorf("read response from %s: %w", address, err)
	}
	return response{url: address, code: resp.StatusCode, body: content}, nil
}

// dialAddress converts a listen address to one that can be dialed.
func dialAddress(addr string) string {
	host, port, err := net.SplitHostPort(addr)
	if err == nil && (host == "" || net.ParseIP(host).IsUnspecified()) {
		return net.JoinHostPort("localhost", port)
	}
	return addr
}
