package admin

import (
	"cmp"
	"context"
	"crypto/sha256"
	_ "embed"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"html"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/outboxd/outboxd/internal/pipeline"
)

var (
	//go:embed page/page.html
	pageHTML string
	//go:embed page/page.css
	pageStyle string
	//go:embed page/page.js
	pageScript string
)

// pagePolicy returns the Content-Security-Policy of the status page. It allows only the embedded style and script, and
// the script's connection to this server for live updates.
func pagePolicy() string {
	hash := func(s string) string {
		sum := sha256.Sum256([]byte(s))
		return "'sha256-" + base64.StdEncoding.EncodeToString(sum[:]) + "'"
	}
	return fmt.Sprintf("default-src 'none'; style-src %s; script-src %s; connect-src 'self'; img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
		hash(pageStyle), hash(pageScript))
}

// page serves the status page. It does not use html/template, whose calls by reflection make the linker keep every
// method of every type, which increases resident memory.
func (s *Server) page(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path != "/" {
		http.NotFound(w, r)
		return
	}
	status := s.currentStatus()
	h := w.Header()
	h.Set("Content-Type", "text/html; charset=utf-8")
	h.Set("Content-Security-Policy", s.policy)
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cross-Origin-Opener-Policy", "same-origin")
	h.Set("X-Frame-Options", "DENY")

	text := html.EscapeString
	document := strings.NewReplacer(
		"{{name}}", text(status.Name),
		"{{version}}", text(status.Version),
		"{{state}}", text(status.State),
		"{{headline}}", text(status.Headline),
		"{{detail}}", text(status.Detail),
		"{{todo}}", text(status.Todo),
		"{{tables}}", text(cmp.Or(strings.Join(s.cfg.Tables, ", "), "none")),
		"{{delivery}}", text(s.cfg.Delivery),
		"{{style}}", pageStyle,
		"{{script}}", pageScript,
	)
	_, _ = io.WriteString(w, document.Replace(pageHTML)) // fails only if the client disconnected or timed out
}

const (
	sampleInterval   = 2 * time.Second
	maxSamples       = 300 // ten minutes
	feedInterval     = time.Second
	feedWriteTimeout = 10 * time.Second
	maxViewers       = 32
)

// Activity is the recent history that the page shows, newest first. Unlike the status, it may contain payloads.
type Activity struct {
	Topics []Topic   `json:"topics"`
	Events []Event   `json:"events"`
	Lines  []LogLine `json:"lines"`
}

// Topic counts the events delivered to a topic.
type Topic struct {
	Topic     string `json:"topic"`
	Delivered uint64 `json:"delivered"`
}

// Event is a recently read event.
type Event struct {
	At       time.Time `json:"at"`
	Topic    string    `json:"topic"`
	Key      string    `json:"key,omitempty"`
	NoKey    string    `json:"no_key,omitempty"` // why Key is empty
	ID       string    `json:"id"`
	Type     string    `json:"type,omitempty"`
	Rejected string    `json:"rejected,omitempty"` // the reason, if it was rejected
	Size     int       `json:"size"`
	Payload  *string   `json:"payload,omitempty"`
}

// LogLine is a warning or error from the log.
type LogLine struct {
	At   time.Time `json:"at"`
	Code string    `json:"code,omitempty"`
	Text string    `json:"text"`
	// Earlier means that the instance has been healthy since. The page folds such lines away.
	Earlier bool `json:"earlier,omitempty"`
	// Failure means that the line reports an error, as opposed to a risky setting.
	Failure bool `json:"-"`
}

// lineLifetime is how long a healthy instance's page shows a line, the same as its charts cover.
const lineLifetime = maxSamples * sampleInterval

// markEarlier returns a copy of lines in which Earlier is set. An error is over once a healthy state has begun after
// it. Nothing says whether a warning about a setting still applies, so that stays for lineLifetime.
func markEarlier(lines []LogLine, s *Status, now time.Time) []LogLine {
	healthy := s.Ready && s.Todo == "" && s.Error == nil && s.SaveError == "" && s.Parked.Events == 0
	marked := append([]LogLine{}, lines...)
	for i, line := range marked {
		solved := line.Failure && line.At.Before(s.Since)
		marked[i].Earlier = healthy && (solved || now.Sub(line.At) > lineLifetime)
	}
	return marked
}

// withoutHeldError removes the lines of the error at which the instance is held, because the page opens with it. The
// newest line with its code is one of them.
func withoutHeldError(lines []LogLine, s *Status) []LogLine {
	if s.State != string(pipeline.Held) || s.Error == nil {
		return lines
	}
	for _, shown := range lines {
		if shown.Code == s.Error.Code {
			return slices.DeleteFunc(lines, func(line LogLine) bool { return line.Text == shown.Text })
		}
	}
	return lines
}

// sample is one point of the charts.
type sample struct {
	At   time.Time `json:"at"`
	Lag  float64   `json:"lag"`
	Rate float64   `json:"rate"` // events delivered per second
}

// samples holds the last ten minutes, even while the page is not open.
type samples struct {
	mu        sync.Mutex
	points    []sample
	at        time.Time // of the last sample
	delivered uint64    // the count of delivered events at that time
}

func (s *samples) add(in Instance, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()

	var rate float64
	elapsed := now.Sub(s.at).Seconds()
	if !s.at.IsZero() && elapsed > 0 && in.EventsDelivered >= s.delivered { // the subtraction is unsigned
		rate = float64(in.EventsDelivered-s.delivered) / elapsed
	}
	s.at = now
	s.delivered = in.EventsDelivered

	if len(s.points) == maxSamples {
		s.points = append(s.points[:0], s.points[1:]...)
	}
	s.points = append(s.points, sample{now, in.Lag(now).Seconds(), rate})
}

func (s *samples) all() []sample {
	s.mu.Lock()
	defer s.mu.Unlock()
	return append([]sample{}, s.points...)
}

func (s *Server) collectSamples(ctx context.Context) {
	tick := time.NewTicker(sampleInterval)
	defer tick.Stop()
	for {
		s.samples.add(s.cfg.Instance(), s.cfg.Now())
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// feed serves /events, which keeps the status page up to date. It sends the status, recent activity and the charts'
// samples once a second, as server-sent events, until the client disconnects or the server stops.
func (s *Server) feed(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodHead {
		return
	}
	viewers := s.viewers.Add(1)
	defer s.viewers.Add(-1)
	if viewers > maxViewers {
		writeJSON(w, http.StatusServiceUnavailable, errorResponse{"too many viewers"})
		return
	}

	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("X-Accel-Buffering", "no") // disables buffering in nginx
	out := http.NewResponseController(w)
	tick := time.NewTicker(feedInterval)
	defer tick.Stop()
	for {
		b, err := json.Marshal(s.feedMessage())
		if err != nil {
			return
		}
		_ = out.SetWriteDeadline(time.Now().Add(feedWriteTimeout)) // unsupported by httptest.ResponseRecorder
		if _, err := fmt.Fprintf(w, "data: %s\n\n", b); err != nil {
			return
		}
		if err := out.Flush(); err != nil {
			return
		}
		select {
		case <-r.Context().Done():
			return
		case <-s.quit:
			return
		case <-tick.C:
		}
	}
}

type feedMessage struct {
	At       time.Time `json:"at"`
	Headline string    `json:"headline"`
	Todo     string    `json:"todo"`
	Status   Status    `json:"status"`
	Source   string    `json:"source"`
	Sink     string    `json:"sink"`
	Samples  []sample  `json:"samples"`
	Activity

	Explanation Explanation `json:"explanation"`
}

func (s *Server) feedMessage() feedMessage {
	var a Activity
	if s.cfg.Activity != nil {
		a = s.cfg.Activity()
	}
	status := s.currentStatus()
	return feedMessage{
		At:          s.cfg.Now(),
		Headline:    status.Headline,
		Todo:        status.Todo,
		Status:      status,
		Source:      s.cfg.Source,
		Sink:        s.cfg.Sink,
		Samples:     s.samples.all(),
		Explanation: status.Explanation,
		// Empty lists must be encoded as [], not null.
		Activity: Activity{
			Topics: append([]Topic{}, a.Topics...),
			Events: append([]Event{}, a.Events...),
			Lines:  withoutHeldError(markEarlier(a.Lines, &status, s.cfg.Now()), &status),
		},
	}
}
