// Package admin is the connector's HTTP server. It serves /livez, /readyz, /metrics, /status, the status page with its
// feed at /events, and operator commands at /actions/. It gets its data through the functions in Config, and depends on
// neither the engine nor the metrics library.
//
// Every answer about the connector is computed from one [Instance] and the time. Readiness says whether it works. A
// summary says in words what it is doing, and what an operator should do. [Status] has both, with the figures.
//
// The read-only routes are open to anyone who can reach the address, unless a view token protects the page and the
// status. They therefore show no secrets, and payloads only if configured. Actions are disabled without a separate
// token. Requests are limited in size and time. To prevent DNS rebinding, an unknown Host name learns only the metrics
// and whether the probes succeed.
package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/pipeline"
)

// engineTimeout limits a call of Config.Instance. That only copies a struct under a lock, so a slower engine is
// deadlocked.
const engineTimeout = 5 * time.Second

// monitoringPaths are served under any Host name, because Prometheus and health checks use a container's or a
// service's. The probes then say only whether they succeed.
var monitoringPaths = []string{"/livez", "/readyz", "/metrics"}

// Config configures a Server. Its functions are called from any goroutine.
type Config struct {
	Instance func() Instance
	// ParkedFix gives Instance.ParkedFix for one or more entries. It may ask the brokers, so no probe calls it. It may be nil.
	ParkedFix    func([]checkpoint.Parked) fault.Advice
	Activity     func() Activity // may be nil
	Source, Sink string          // descriptions for the page, without secrets
	Tables       []string        // for the page
	Delivery     string          // for the page, such as at-least-once
	// ViewToken protects /, /events and /status. It is called for each request. If nil, they are open.
	ViewToken func() (string, error)
	// ActionToken protects Actions. It is called for each request. If nil, they are disabled.
	ActionToken func() (string, error)
	Actions     []Action
	Metrics     http.Handler // serves /metrics; may be nil
	// Hosts are the names that a Host header may contain besides IP addresses and localhost. They have no port, and
	// case is ignored.
	Hosts []string
	Now   func() time.Time // defaults to time.Now
	Log   *zap.Logger
}

// Server is an HTTP server. Start and Shutdown must not be called concurrently.
type Server struct {
	cfg                 Config
	limits              Limits
	http                http.Server
	policy              string // the page's Content-Security-Policy
	samples             samples
	viewers             atomic.Int32  // the open feeds
	lastUnauthorizedLog atomic.Int64  // Unix nanoseconds
	quit                chan struct{} // closed on shutdown to end the feeds
	done                chan struct{} // closed when the serving goroutine ends; nil before Start
}

// New returns a Server that is not yet listening.
func New(cfg Config) *Server {
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	s := &Server{cfg: cfg, limits: stallLimits, policy: pagePolicy(), quit: make(chan struct{})}
	s.http = http.Server{
		Handler:           s.Handler(),
		ReadHeaderTimeout: 5 * time.Second,
		ReadTimeout:       10 * time.Second,
		WriteTimeout:      30 * time.Second,
		IdleTimeout:       time.Minute,
		MaxHeaderBytes:    16 << 10,
	}
	s.http.RegisterOnShutdown(sync.OnceFunc(func() { close(s.quit) }))
	return s
}

// Start listens on addr and returns the bound address. Port 0 selects a free port. The error is a *fault.Error.
func (s *Server) Start(addr string) (net.Addr, error) {
	var lc net.ListenConfig
	ln, err := lc.Listen(context.Background(), "tcp", addr)
	if err != nil {
		return nil, fault.Config(fault.CodeConfig, "Set OUTBOXD_HTTP_ADDR to a free local address, or to off.", err,
			"the HTTP server cannot listen on %q", addr)
	}
	if l, err := zap.NewStdLogAt(s.cfg.Log, zap.WarnLevel); err == nil {
		s.http.ErrorLog = l
	}

	s.done = make(chan struct{})
	sampling, stopSampling := context.WithCancel(context.Background())
	go s.collectSamples(sampling)
	go func() {
		defer close(s.done)
		defer stopSampling()
		if err := s.http.Serve(ln); !errors.Is(err, http.ErrServerClosed) {
			s.cfg.Log.Error("HTTP server failed", zap.Error(err))
		}
	}()
	return ln.Addr(), nil
}

// Shutdown stops listening and waits for active requests. If ctx ends first, it closes them and returns ctx's error.
func (s *Server) Shutdown(ctx context.Context) error {
	err := s.http.Shutdown(ctx)
	if err != nil {
		_ = s.http.Close()
		err = fmt.Errorf("shut down HTTP server: %w", err)
	}
	if s.done != nil {
		<-s.done
	}
	return err
}

// Handler returns the handler for all routes.
func (s *Server) Handler() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("/livez", withEngineTimeout(s.livez))
	mux.Handle("/readyz", withEngineTimeout(s.readyz))
	mux.Handle("/status", s.requireViewToken(withEngineTimeout(s.status)))
	mux.Handle("/", s.requireViewToken(withEngineTimeout(s.page)))
	mux.Handle("/events", s.requireViewToken(http.HandlerFunc(s.feed)))
	mux.Handle(actionPath, s.actionHandler())
	if s.cfg.Metrics != nil {
		mux.Handle("/metrics", s.cfg.Metrics)
	}

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Content-Type-Options", "nosniff")
		w.Header().Set("Cache-Control", "no-store")
		isRead := r.Method == http.MethodGet || r.Method == http.MethodHead
		switch {
		case !s.hostAllowed(r.Host) && !slices.Contains(monitoringPaths, r.URL.Path):
			writeJSON(w, http.StatusForbidden, errorResponse{fmt.Sprintf("this Host name is not allowed: add %.255s to OUTBOXD_HTTP_HOSTS and restart outboxd, or use its IP address", hostName(r.Host))})
		case !isRead && !strings.HasPrefix(r.URL.Path, actionPath):
			w.Header().Set("Allow", "GET, HEAD")
			writeJSON(w, http.StatusMethodNotAllowed, errorResponse{"only GET and HEAD are allowed"})
		default:
			mux.ServeHTTP(w, r)
		}
	})
}

// withEngineTimeout limits the duration of a handler that calls Config.Instance.
func withEngineTimeout(h http.HandlerFunc) http.Handler {
	return http.TimeoutHandler(h, engineTimeout, `{"error":"the engine does not respond"}`)
}

// forRollout is the value of the parameter "for" of /readyz.
const forRollout = "rollout"

// livez is the liveness probe. It succeeds in every state, because a restart would not help. It fails only if
// Config.Instance hangs, so that the request times out.
func (s *Server) livez(w http.ResponseWriter, r *http.Request) {
	state := s.cfg.Instance().State
	if !s.hostAllowed(r.Host) { // a request with an unknown Host header gets no details
		writeJSON(w, http.StatusOK, map[string]bool{"live": true})
		return
	}
	writeJSON(w, http.StatusOK, struct {
		Live  bool   `json:"live"`
		State string `json:"state"`
	}{true, string(state)})
}

// readyz succeeds if the instance is ready. With ?role=active it must also be the active one. With ?for=rollout,
// problems of the data are ignored; see rolloutReadiness.
func (s *Server) readyz(w http.ResponseWriter, r *http.Request) {
	role := r.URL.Query().Get("role")
	if role != "" && role != roleActive {
		writeJSON(w, http.StatusBadRequest, errorResponse{"role can only be active"})
		return
	}

	var result readiness
	switch r.URL.Query().Get("for") {
	case "":
		result = s.limits.readiness(s.cfg.Instance(), s.cfg.Now())
	case forRollout:
		result = s.limits.rolloutReadiness(s.cfg.Instance(), s.cfg.Now())
	default:
		writeJSON(w, http.StatusBadRequest, errorResponse{"for can only be rollout"})
		return
	}
	if result.Ready && role != "" && result.Role != role {
		result.Ready = false
		result.Reason = cmp.Or(result.Reason, result.State) + ", but the request requires an active instance"
	}

	code := http.StatusOK
	if !result.Ready {
		code = http.StatusServiceUnavailable
	}
	if !s.hostAllowed(r.Host) { // withhold the reason, which can name servers, tables and events
		writeJSON(w, code, map[string]bool{"ready": result.Ready})
		return
	}
	writeJSON(w, code, result)
}

func (s *Server) status(w http.ResponseWriter, _ *http.Request) {
	writeJSON(w, http.StatusOK, s.currentStatus())
}

func (s *Server) currentStatus() Status {
	in := s.cfg.Instance()
	if s.cfg.ParkedFix != nil && len(in.Parked) > 0 && in.State == pipeline.Active && in.KafkaOutage == nil {
		in.ParkedFix = s.cfg.ParkedFix(in.Parked)
	}
	return s.limits.status(in, s.cfg.Now())
}

// requireViewToken accepts the view token as a bearer token or as a basic authentication password, for which a
// browser can prompt.
func (s *Server) requireViewToken(h http.Handler) http.Handler {
	if s.cfg.ViewToken == nil {
		return h
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		want, err := s.cfg.ViewToken()
		got, bearer := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
		if !bearer {
			_, got, _ = r.BasicAuth()
		}
		if err != nil || !tokenMatches(got, want) {
			w.Header().Set("WWW-Authenticate", `Basic realm="outboxd", charset="UTF-8"`)
			writeJSON(w, http.StatusUnauthorized,
				errorResponse{"the view token is required, as a bearer token or as the password for any user name"})
			return
		}
		h.ServeHTTP(w, r)
	})
}

// hostAllowed reports whether a Host header is accepted. Browsers always send one, so an empty header cannot be DNS
// rebinding.
func (s *Server) hostAllowed(hostport string) bool {
	host := hostName(hostport)
	if _, err := netip.ParseAddr(host); err == nil || host == "" {
		return true
	}
	return strings.EqualFold(host, "localhost") ||
		slices.ContainsFunc(s.cfg.Hosts, func(h string) bool { return strings.EqualFold(h, host) })
}

// hostName returns a Host header as Config.Hosts would list it.
func hostName(hostport string) string {
	host := hostport
	if h, _, err := net.SplitHostPort(hostport); err == nil {
		host = h
	}
	host = strings.TrimSuffix(strings.TrimPrefix(host, "["), "]") // around an IPv6 address without a port
	return strings.TrimSuffix(host, ".")                          // of a fully qualified name
}

type errorResponse struct {
	Error string `json:"error"`
}

func writeJSON(w http.ResponseWriter, code int, body any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	enc := json.NewEncoder(w)
	enc.SetEscapeHTML(false)
	enc.SetIndent("", "  ")
	_ = enc.Encode(body) // fails only if the client disconnected or timed out
}
