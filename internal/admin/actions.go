package admin

import (
	"bytes"
	"context"
	"crypto/subtle"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
)

const (
	actionPath        = "/actions/"
	actionTimeout     = time.Minute // of one action; a drain is part of some
	maxActionBytes    = 64 << 10    // of a request's body
	maxAuditTextBytes = 1000        // bytes of an actor's name and of a reason: they are kept

	// NameHeader may carry the name of the connector that an action is meant for. An
	// address leads to another one soon, by a forwarded port, and tokens are shared.
	NameHeader = "Outboxd-Name"

	// refusedEvery is how often a caller without the token is logged.
	unauthorizedLogInterval = 10 * time.Second
)

// Action is one thing the running connector can be told, or asked, at
// /actions/NAME, by whoever has the acting token.
type Action struct {
	Name string
	// ReadOnly is for what changes nothing: it is asked for by GET, its arguments
	// are the query's. Others are told by POST with a JSON object.
	ReadOnly bool
	// Do gives what is answered as JSON. A *fault.Error is answered with its
	// code, what was found, and what to do.
	Do func(ctx context.Context, c Call) (any, error)
}

// Call is one request for an action.
type Call struct {
	Actor  string // who calls, as the caller says
	Reason string // why, as the caller says
	From   string // the address that the request came from
	body   []byte
}

// Arguments fills in a struct by its JSON names; a name that is not in it is a mistake.
func (c Call) Arguments(into any) error {
	d := json.NewDecoder(bytes.NewReader(c.body))
	d.DisallowUnknownFields()
	if err := d.Decode(into); err != nil {
		return fault.Config(fault.CodeConfig, "See outboxd help; command and instance should be of the same version.", nil, "the arguments are not those of this action: %v", err)
	}
	return nil
}

// ActionError is the answer of an action that was not done.
type ActionError struct {
	Error string `json:"error"` // the whole chain
	Code  string `json:"code,omitempty"`
	Exit  int    `json:"exit,omitempty"` // the exit code of a command that is told so
	Found string `json:"found,omitempty"`
	Fix   string `json:"fix,omitempty"`
}

// actionHandler serves the actions to whoever has the token.
func (s *Server) actionHandler() http.Handler {
	actions := map[string]Action{}
	for _, a := range s.cfg.Actions {
		actions[a.Name] = a
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !s.authorizeAction(w, r) {
			return
		}
		if meant, here := r.Header.Get(NameHeader), s.cfg.Report().Name; meant != "" && meant != here {
			writeActionError(w, fault.Config(fault.CodeConfig, "Nothing was done. See where OUTBOXD_HTTP_ADDR, or the port that is forwarded, leads to, or give the command the environment of that connector.", nil,
				"the connector %q listens here, and this is for %.64q", here, meant))
			return
		}
		name := strings.TrimPrefix(r.URL.Path, actionPath)
		a, known := actions[name]
		method := http.MethodPost
		if a.ReadOnly {
			method = http.MethodGet
		}
		switch {
		case !known:
			writeJSON(w, http.StatusNotFound, errorResponse{fmt.Sprintf("there is no action %.40q: command and instance should be of the same version", name)})
			return
		case r.Method != method:
			w.Header().Set("Allow", method)
			writeJSON(w, http.StatusMethodNotAllowed, errorResponse{fmt.Sprintf("the action %s is asked for by %s", name, method)})
			return
		}
		c, status, err := newCall(w, r, a)
		if err != nil {
			writeJSON(w, status, errorResponse{err.Error()})
			return
		}
		s.runAction(w, r, a, c)
	})
}

// authorizeAction asks for the acting token. Only a header carries it, which no other
// site's page can make a browser send: nothing here is open to a forged request.
func (s *Server) authorizeAction(w http.ResponseWriter, r *http.Request) bool {
	if s.cfg.ActionToken == nil {
		writeJSON(w, http.StatusForbidden, errorResponse{"acting is off: set OUTBOXD_HTTP_TOKEN, or OUTBOXD_HTTP_TOKEN_FILE, at the running instance and for the command"})
		return false
	}
	want, err := s.cfg.ActionToken()
	got, bearer := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
	if err == nil && want != "" && bearer && subtle.ConstantTimeCompare([]byte(got), []byte(want)) == 1 {
		return true
	}
	if now, last := time.Now().UnixNano(), s.lastUnauthorizedLog.Load(); now-last > int64(unauthorizedLogInterval) && s.lastUnauthorizedLog.CompareAndSwap(last, now) {
		s.cfg.Log.Warn("an action was asked for without the acting token", zap.String("from", r.RemoteAddr), zap.String("path", r.URL.Path), zap.Bool("any_token", bearer), zap.Error(err))
	}
	w.Header().Set("WWW-Authenticate", `Bearer realm="outboxd"`)
	writeJSON(w, http.StatusUnauthorized, errorResponse{"the acting token is needed, as a bearer token: OUTBOXD_HTTP_TOKEN as the running instance has it; the view token is another"})
	return false
}

// newCall reads what a request carries. Status is for the error.
func newCall(w http.ResponseWriter, r *http.Request, a Action) (c Call, status int, err error) {
	c.From = r.RemoteAddr
	if a.ReadOnly {
		arguments := map[string]string{}
		for name := range r.URL.Query() {
			arguments[name] = r.URL.Query().Get(name)
		}
		c.body, err = json.Marshal(arguments)
		return c, http.StatusBadRequest, err
	}
	if kind, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type")); kind != "application/json" {
		return c, http.StatusUnsupportedMediaType, errors.New("send JSON, with Content-Type: application/json")
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxActionBytes))
	if err != nil {
		return c, http.StatusRequestEntityTooLarge, fmt.Errorf("the body could not be read, or is larger than %d bytes", maxActionBytes)
	}
	var envelope struct {
		Actor     string          `json:"actor"`
		Reason    string          `json:"reason"`
		Arguments json.RawMessage `json:"arguments"`
	}
	if err := json.Unmarshal(body, &envelope); err != nil {
		return c, http.StatusBadRequest, errors.New(`the body is no JSON object: {"actor": "…", "reason": "…", "arguments": {…}}`)
	}
	if len(envelope.Actor) > maxAuditTextBytes || len(envelope.Reason) > maxAuditTextBytes {
		return c, http.StatusBadRequest, fmt.Errorf("actor and reason may have %d bytes each", maxAuditTextBytes)
	}
	c.Actor, c.Reason, c.body = orElse(envelope.Actor, "unknown"), envelope.Reason, envelope.Arguments
	if len(c.body) == 0 {
		c.body = []byte("{}")
	}
	return c, 0, nil
}

func (s *Server) runAction(w http.ResponseWriter, r *http.Request, a Action, c Call) {
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(actionTimeout + reportTimeout)) // a recorder in tests has none
	ctx, cancel := context.WithTimeout(r.Context(), actionTimeout)
	defer cancel()
	result, err := a.Do(ctx, c)
	if err != nil {
		writeActionError(w, err)
		return
	}
	writeJSON(w, http.StatusOK, result)
}

// writeActionError says why an action was not done.
func writeActionError(w http.ResponseWriter, err error) {
	refusal, status := ActionError{Error: err.Error()}, http.StatusInternalServerError
	if f := fault.As(err); f != nil {
		status = http.StatusConflict
		refusal = ActionError{Error: err.Error(), Code: f.Code, Exit: f.Exit, Found: f.Found, Fix: f.Fix}
		if f.Err != nil {
			refusal.Found += ": " + f.Err.Error()
		}
	}
	writeJSON(w, status, refusal)
}
