package admin

import (
	"bytes"
	"cmp"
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
	"github.com/outboxd/outboxd/internal/pipeline"
)

const (
	actionPath        = "/actions/"
	actionTimeout     = time.Minute // some actions include a drain
	maxActionBytes    = 64 << 10    // of a request body
	maxAuditTextBytes = 1000        // of an actor or a reason, which are stored

	// NameHeader optionally names the connector that an action is intended for. With forwarded ports and shared
	// tokens, a command can easily reach the wrong one.
	NameHeader = "Outboxd-Name"

	unauthorizedLogInterval = 10 * time.Second
)

// Action is an operator command, served at /actions/NAME. It requires Config.ActionToken.
type Action struct {
	Name string
	// ReadOnly actions use GET and take their arguments from the query. Others use POST with a JSON object.
	ReadOnly bool
	// Do returns the response, which is encoded as JSON. An error is sent as an ActionError.
	Do func(ctx context.Context, c Call) (any, error)
}

// Call is one request for an action.
type Call struct {
	Actor  string // as claimed by the caller
	Reason string
	From   string // the remote address
	body   []byte
}

// Arguments decodes the call's arguments into a struct. An unknown argument is an error.
func (c Call) Arguments(into any) error {
	d := json.NewDecoder(bytes.NewReader(c.body))
	d.DisallowUnknownFields()
	if err := d.Decode(into); err != nil {
		const fix = "Use the same version of outboxd for the command and the running instance."
		return fault.Config(fault.CodeConfig, fix, err, "invalid arguments for this action")
	}
	return nil
}

// ActionError is the response of a failed action.
type ActionError struct {
	Error string `json:"error"` // including all causes
	Code  string `json:"code,omitempty"`
	Exit  int    `json:"exit,omitempty"` // the exit code for the calling command
	Found string `json:"found,omitempty"`
	Fix   string `json:"fix,omitempty"`
	// Advice has Found, without its cause, and Fix in parts.
	Advice fault.Advice `json:"advice,omitzero"`
	// Active is where to run a command that a standby has refused, if it knows.
	Active *pipeline.ActiveInstance `json:"active,omitempty"`
}

// NewActionError returns the response for err.
func NewActionError(err error) ActionError {
	f := fault.As(err)
	if f == nil {
		return ActionError{Error: err.Error()}
	}
	e := ActionError{Error: err.Error(), Code: f.Code, Exit: f.Exit, Found: f.Summary(), Fix: f.Fix.String(), Advice: f.Advice}
	if standby, ok := errors.AsType[pipeline.StandbyError](err); ok {
		e.Active = standby.Active
	}
	if f.Err != nil {
		e.Found += causeSeparator + f.Err.Error()
	}
	return e
}

// Fault returns the fault that the action ended with, or nil if it was another error.
func (e ActionError) Fault() *fault.Error {
	if e.Code == "" {
		return nil
	}
	f := &fault.Error{Code: e.Code, Exit: e.Exit, Advice: e.Advice}
	if cause, ok := strings.CutPrefix(e.Found, f.Summary()+causeSeparator); ok {
		f.Err = errors.New(cause)
	}
	return f
}

const causeSeparator = ": "

// actionHandler serves /actions/NAME. It checks the token, the connector's name, the action and the method in turn.
func (s *Server) actionHandler() http.Handler {
	actions := map[string]Action{}
	for _, a := range s.cfg.Actions {
		actions[a.Name] = a
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !s.authorizeAction(w, r) {
			return
		}
		intended := r.Header.Get(NameHeader)
		actual := s.cfg.Instance().Name
		if intended != "" && intended != actual {
			writeActionError(w, fault.New(fault.CodeConfig, fault.ExitConfig, nil,
				fmt.Sprintf("this is connector %q, but the command is for %.64q", actual, intended),
				fault.Detail("Nothing was done."),
				fault.Do("Check OUTBOXD_HTTP_ADDR and any port forwarding, or run the command with the environment of that connector.")))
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
			writeJSON(w, http.StatusNotFound, errorResponse{fmt.Sprintf("unknown action %.40q: the command and the instance should be the same version", name)})
			return
		case r.Method != method:
			w.Header().Set("Allow", method)
			writeJSON(w, http.StatusMethodNotAllowed, errorResponse{fmt.Sprintf("action %s requires %s", name, method)})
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

// authorizeAction checks the token. It is accepted only as a bearer token, which another site cannot make a browser
// send. That prevents cross-site request forgery.
func (s *Server) authorizeAction(w http.ResponseWriter, r *http.Request) bool {
	if s.cfg.ActionToken == nil {
		writeJSON(w, http.StatusForbidden, errorResponse{"commands are disabled: set OUTBOXD_HTTP_TOKEN or OUTBOXD_HTTP_TOKEN_FILE for the running instance and for the command"})
		return false
	}

	want, err := s.cfg.ActionToken()
	got, bearer := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
	if err == nil && tokenMatches(got, want) && bearer {
		return true
	}

	if s.claimUnauthorizedLog() {
		s.cfg.Log.Warn("rejected a command without a valid token",
			zap.String("from", r.RemoteAddr),
			zap.String("path", r.URL.Path),
			zap.Bool("any_token", bearer),
			zap.Error(err))
	}
	w.Header().Set("WWW-Authenticate", `Bearer realm="outboxd"`)
	writeJSON(w, http.StatusUnauthorized,
		errorResponse{"the running instance's OUTBOXD_HTTP_TOKEN is required as a bearer token; the view token is not accepted"})
	return false
}

// tokenMatches compares two tokens in constant time. Nothing matches an empty token.
func tokenMatches(got, want string) bool {
	return want != "" && subtle.ConstantTimeCompare([]byte(got), []byte(want)) == 1
}

// claimUnauthorizedLog returns true to one caller per unauthorizedLogInterval, so that requests cannot flood the log.
func (s *Server) claimUnauthorizedLog() bool {
	now := time.Now().UnixNano()
	last := s.lastUnauthorizedLog.Load()
	if now-last <= int64(unauthorizedLogInterval) {
		return false
	}
	return s.lastUnauthorizedLog.CompareAndSwap(last, now)
}

// newCall parses a request. status is the HTTP status to send with err.
func newCall(w http.ResponseWriter, r *http.Request, a Action) (c Call, status int, err error) {
	c.From = r.RemoteAddr
	if a.ReadOnly {
		arguments := map[string]string{}
		for name := range r.URL.Query() {
			arguments[name] = r.URL.Query().Get(name)
		}
		c.body, err = json.Marshal(arguments)
		if err != nil {
			return c, http.StatusBadRequest, err
		}
		return c, 0, nil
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
		return c, http.StatusBadRequest, errors.New(`the body is not a JSON object: {"actor": "…", "reason": "…", "arguments": {…}}`)
	}
	if len(envelope.Actor) > maxAuditTextBytes || len(envelope.Reason) > maxAuditTextBytes {
		return c, http.StatusBadRequest, fmt.Errorf("actor and reason are limited to %d bytes each", maxAuditTextBytes)
	}
	c.Actor = cmp.Or(envelope.Actor, "unknown")
	c.Reason = envelope.Reason
	c.body = envelope.Arguments
	if len(c.body) == 0 {
		c.body = []byte("{}")
	}
	return c, 0, nil
}

func (s *Server) runAction(w http.ResponseWriter, r *http.Request, a Action, c Call) {
	// An action may outlast the server's write timeout, so extend that, with engineTimeout as a margin for the
	// response. The error is ignored, because httptest.ResponseRecorder has no deadlines.
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(actionTimeout + engineTimeout))

	ctx, cancel := context.WithTimeout(r.Context(), actionTimeout)
	defer cancel()
	result, err := a.Do(ctx, c)
	if err != nil {
		writeActionError(w, err)
		return
	}
	writeJSON(w, http.StatusOK, result)
}

func writeActionError(w http.ResponseWriter, err error) {
	status := http.StatusInternalServerError
	if fault.As(err) != nil {
		status = http.StatusConflict
	}
	writeJSON(w, status, NewActionError(err))
}
