package chaos

import (
	"encoding/json"
	"maps"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/outboxd/outboxd/test/checker"
	"github.com/outboxd/outboxd/test/faultproxy"
	"github.com/outboxd/outboxd/test/harness"
)

const (
	atLeastOnce = "at-least-once"
	exactlyOnce = "exactly-once"
	partitions  = 3
)

var aggregateTypes = []string{"order", "invoice"}

// host stands for a machine. It runs one instance of each connector, and has its own links to the two database servers.
type host struct {
	name      string
	url       string
	proxies   []*faultproxy.Proxy
	instances []*instance
}

func (r *run) newHost(name string) *host {
	h := &host{name: name}
	for _, db := range []harness.Database{r.primary, r.standby} {
		h.proxies = append(h.proxies, newProxy(r.t, harness.FreeAddr(r.t), db.Addr()))
	}
	h.url = strings.Replace(r.primary.URL("cdc"), r.primary.Addr(), h.proxies[0].Addr()+","+h.proxies[1].Addr(), 1)
	return h
}

// connector publishes the outbox table to its own topics. A run has one for each delivery mode.
type connector struct {
	delivery            string // also its name
	level               checker.Isolation
	topics              []string
	tail                *harness.Tail
	resident, transient *instance
	rows, duplicates    int
	limited             bool // its first topic rejects large records
	acceptGap           bool // its topics have records whose rows a failover lost, and recover has asked about them
	repairs             int  // in this round

	mu         sync.Mutex // guards what the logs report
	stops      []stop     // not yet observed
	strayLine  string     // the first line that is not JSON, such as a panic
	lastHolder *instance  // the instance that was active last
	// mayDuplicate is set if something happened in this round that allows duplicates in at-least-once mode.
	mayDuplicate bool
}

func (r *run) newConnector(delivery string) *connector {
	c := &connector{delivery: delivery, level: delivery == exactlyOnce}
	for _, name := range aggregateTypes {
		c.topics = append(c.topics, delivery+"."+name)
		harness.CreateTopic(r.t, delivery+"."+name, partitions, nil)
	}
	c.tail = harness.NewRecordingTail(r.t, c.level, partitions, c.topics...)
	c.resident, c.transient = r.newInstance(c, r.resident, "hold"), r.newInstance(c, r.transient, "exit")
	return c
}

func (c *connector) instances() []*instance { return []*instance{c.resident, c.transient} }

func (r *run) instances() []*instance {
	return append(append([]*instance{}, r.resident.instances...), r.transient.instances...)
}

// instance is a connector's process on one host.
type instance struct {
	name      string
	connector *connector
	env       map[string]string
	tuning    map[string]string // overrides env from the next start on
	process   *harness.Process
	samples   []sample
}

func (r *run) newInstance(c *connector, h *host, onStop string) *instance {
	in := &instance{name: c.delivery + "/" + h.name, connector: c, env: map[string]string{
		"OUTBOXD_NAME":          c.delivery,
		"OUTBOXD_DELIVERY":      c.delivery,
		"OUTBOXD_TOPIC":         c.delivery + ".{aggregate_type}",
		"OUTBOXD_SOURCE_URL":    h.url,
		"OUTBOXD_KAFKA_BROKERS": r.kafkaProxy.Addr(),
		"OUTBOXD_ON_STOP":       onStop,
		"OUTBOXD_HTTP_ADDR":     harness.FreeAddr(r.t),
		"OUTBOXD_HTTP_TOKEN":    "the-operator's-token",
	}}
	if r.postgres() != nil {
		in.env["OUTBOXD_POSTGRES_FAILOVER_SLOT"] = "true"
	}
	h.instances = append(h.instances, in)
	return in
}

// start starts an instance. The "NAME=value" settings apply to this process only.
func (r *run) start(in *instance, settings ...string) {
	env := maps.Clone(in.env)
	maps.Copy(env, in.tuning)
	for _, setting := range settings {
		name, value, _ := strings.Cut(setting, "=")
		env[name] = value
	}
	in.process = harness.Start(r.t, harness.Command{Env: env, OnLine: func(line harness.Line) {
		r.history.record(in.name, line.Text)
		in.connector.read(in, line)
	}})
}

// stop is an error that needs an operator.
type stop struct {
	Code, Found, Fix string
	who              string
}

func stopIn(line harness.Line, who string) (s stop, ok bool) {
	if line.Msg != "stopped" && !strings.HasPrefix(line.Msg, "held:") {
		return s, false
	}
	s.who = who
	return s, json.Unmarshal([]byte(line.Text), &s) == nil && s.Code != ""
}

// read takes note of a line of an instance's log.
func (c *connector) read(in *instance, line harness.Line) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s, ok := stopIn(line, in.name); ok && line.Level == "error" {
		c.stops, c.mayDuplicate = append(c.stops, s), true
	}
	if line.Fields == nil && c.strayLine == "" {
		c.strayLine = in.name + ": " + line.Text
	}
	if strings.Contains(line.Msg, "they will be sent again") { // an incomplete drain
		c.mayDuplicate = true
	}
	if line.Msg == "active" {
		c.mayDuplicate = c.mayDuplicate || c.lastHolder != nil && c.lastHolder != in
		c.lastHolder = in
	}
}

// allowDuplicates records a crash.
func (c *connector) allowDuplicates() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mayDuplicate = true
}

// status is the part of /status that the operator reads. State is empty if the instance does not respond.
type status struct {
	State    string
	Ready    bool
	Sentence string
	Error    stop
	CaughtUp bool `json:"caught_up"`
	Unsaved  int  `json:"unsaved_events"`
	InFlight struct {
		Events int
	} `json:"in_flight"`
}

func (in *instance) status() (s status) {
	_, body := in.process.Get("/status")
	_ = json.Unmarshal([]byte(body), &s)
	return s
}

// dump ends the instance, with its status and its goroutines in the log.
func (in *instance) dump(h *history) {
	in.process.Signal(syscall.SIGCONT)
	h.printf("%s: %s", in.name, in.status().Sentence)
	in.process.Signal(syscall.SIGQUIT)
	for range 100 {
		if in.process.Running() {
			time.Sleep(50 * time.Millisecond)
		}
	}
}
