package chaos

import (
	"encoding/json"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/kafkaproxy"
)

const (
	atLeastOnce = "at-least-once"
	exactlyOnce = "exactly-once"
	partitions  = 3
)

// host stands for a machine. It runs one instance of each connector, and has its own links to the two database servers
// and to the broker, and its own files with the credentials.
type host struct {
	name    string
	proxies []*faultproxy.Proxy // to the database servers
	kafka   *faultproxy.Proxy
	cutOff  atomic.Bool       // a fault has hit its link to Kafka and not the other host's, so its instances may give way
	secrets map[string]string // the paths of the files, by variable
}

func (r *run) newHost(name string) *host {
	h := &host{name: name, secrets: map[string]string{urlFile: filepath.Join(r.t.TempDir(), "url")}}
	if name == "resident" {
		h.secrets[passwordFile] = filepath.Join(r.t.TempDir(), "password")
	}
	for _, db := range []harness.Database{r.primary, r.standby} {
		h.proxies = append(h.proxies, newProxy(r.t, harness.FreeAddr(r.t), db.Addr()))
	}
	link, err := kafkaproxy.New(r.kafkaProxy.Addr())
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(link.Close)
	h.kafka = link.Proxy
	return h
}

func (r *run) hosts() []*host { return []*host{r.resident, r.transient} }

func (r *run) otherHost(h *host) *host {
	if h == r.resident {
		return r.transient
	}
	return r.resident
}

// url returns the harness's own account at the host's links.
func (r *run) url(h *host) string {
	return strings.Replace(r.primary.URL("cdc"), r.primary.Addr(), h.proxies[0].Addr()+","+h.proxies[1].Addr(), 1)
}

// connector publishes tables to its own topics, one for each aggregate type.
type connector struct {
	name, delivery      string
	level               checker.Isolation
	tables              []*table
	topics              []string
	tail                *harness.Tail
	resident, transient *instance
	rows, duplicates    int
	limited             bool         // its first topic rejects large records
	leftInDoubt         bool         // --accept-gap has left parked rows in doubt, so purge keeps them
	clearDoubt          bool         // those rows have been released, and recover is to compare them again
	acceptGap           bool         // its topics have records whose rows a failover lost, and recover has asked about them
	newServer           bool         // in this round, a stop has advised recover --new-server
	newTable            bool         // in this round, a snapshot has begun, of whose rows the checkpoint may know nothing yet
	repairs             int          // in this round
	snapshotting        atomic.Bool  // it has begun to read existing rows since interruptSnapshot was called
	searches            atomic.Int64 // of one of its tables, for unlogged rows
	suspect             bool         // a fault has given it a reason to suspect rows that bypassed the log
	child               string       // a child table with rows that is not yet in OUTBOXD_TABLES

	mu               sync.Mutex     // guards what the logs report
	stops            []stop         // not yet observed
	recoveries       []harness.Line // automatic ones, not yet observed
	gaveWay          []handover     // not yet observed
	strayLine        string         // the first line that is not JSON, such as a panic
	lastHolder       *instance      // the instance that was active last
	doubt            string         // the warning that rows may have bypassed the log, until the next recovery
	resumedSnapshots int
	// mayDuplicate is set if something happened in this round that allows duplicates in at-least-once mode.
	mayDuplicate bool
	tookOver     bool // in this round, which allows duplicates only of events that may have been unsaved
}

func (r *run) newConnector(name, delivery string, aggregateTypes []string, topicSettings map[string]string) *connector {
	c := &connector{name: name, delivery: delivery, level: delivery == exactlyOnce}
	for _, aggregateType := range aggregateTypes {
		c.topics = append(c.topics, name+"."+aggregateType)
		harness.CreateTopic(r.t, name+"."+aggregateType, partitions, topicSettings)
	}
	c.tail = harness.NewRecordingTail(r.t, c.level, partitions, c.topics...)
	c.resident, c.transient = r.newInstance(c, r.resident, "hold"), r.newInstance(c, r.transient, "exit")
	return c
}

// connectors returns the connectors that have been started.
func (r *run) connectors() []*connector {
	if r.guest == nil || r.guest.transient.process == nil {
		return r.permanent
	}
	return append(slices.Clone(r.permanent), r.guest)
}

// slot returns the name of the connector's slot and publication on Postgres.
func (c *connector) slot() string { return strings.ReplaceAll(c.name, "-", "_") }

func (c *connector) instances() []*instance { return []*instance{c.resident, c.transient} }

func (r *run) instances() []*instance {
	return append(r.instancesOn(r.resident), r.instancesOn(r.transient)...)
}

func (r *run) instancesOn(h *host) (instances []*instance) {
	for _, c := range r.connectors() {
		for _, in := range c.instances() {
			if in.host == h {
				instances = append(instances, in)
			}
		}
	}
	return instances
}

// instance is a connector's process on one host.
type instance struct {
	name        string
	host        *host
	connector   *connector
	env         map[string]string
	tuning      map[string]string // overrides env from the next start on
	process     *harness.Process
	crashing    atomic.Bool // the process was sent SIGSEGV, so it prints a stack trace
	established atomic.Bool // the process has been active or a standby
	wasActive   atomic.Bool // since the process started or last gave way
	samples     []sample
}

func (r *run) newInstance(c *connector, h *host, onStop string) *instance {
	in := &instance{name: c.name + "/" + h.name, host: h, connector: c, env: map[string]string{
		"OUTBOXD_NAME":          c.name,
		"OUTBOXD_DELIVERY":      c.delivery,
		"OUTBOXD_TOPIC":         c.name + ".{aggregate_type}",
		"OUTBOXD_KAFKA_BROKERS": h.kafka.Addr(),
		"OUTBOXD_ON_STOP":       onStop,
		"OUTBOXD_HTTP_ADDR":     harness.FreeAddr(r.t),
		"OUTBOXD_HTTP_TOKEN":    "the-operator's-token",
	}}
	maps.Copy(in.env, h.secrets)
	if r.postgres() != nil {
		in.env["OUTBOXD_POSTGRES_FAILOVER_SLOT"] = "true"
	}
	if unattended() {
		in.env["OUTBOXD_ON_LOST_POSITION"] = "recover"
	}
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
	in.crashing.Store(false)
	in.established.Store(false)
	in.wasActive.Store(false)
	in.process = harness.Start(r.t, harness.Command{Binary: binaryPath(r.t), Env: env, OnLine: func(line harness.Line) {
		r.history.record(in.name, line.Text)
		in.connector.read(in, line)
	}})
}

// kill ends the process with SIGKILL.
func (in *instance) kill() {
	in.process.Kill()
	in.connector.allowDuplicates()
}

// startExited starts those of the instances that do not run.
func (r *run) startExited(instances ...*instance) {
	for _, in := range instances {
		if in.process == nil || !in.process.Running() {
			r.start(in)
		}
	}
}

// terminate stops instances with SIGTERM.
func (r *run) terminate(instances ...*instance) {
	if r.round.begun > 1 { // another fault may delay the acknowledgements
		r.justify("drain_incomplete")
	}
	signal(syscall.SIGTERM, instances)
	for _, in := range instances {
		r.await(in.name+" exits after SIGTERM", func() bool { return !in.process.Running() })
		if in.process.Wait(r.t) > 0 && !in.crashing.Load() { // -1 if it had not installed its signal handler yet
			r.lastWords(in.name, in.process)
		}
	}
}

func signal(s syscall.Signal, instances []*instance) {
	for _, in := range instances {
		in.process.Signal(s)
	}
}

// stop is an error that needs an operator.
type stop struct {
	Code, Found, Fix string
	who              string
	established      bool // as in instance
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
		s.established = in.established.Load() && line.Msg == "stopped" // an instance that is already held names each new cause, and retries
		c.stops, c.mayDuplicate = append(c.stops, s), true
	}
	if code := alarmIn(line); code != "" {
		c.stops = append(c.stops, stop{Code: code, Found: line.Text, who: in.name})
	}
	if line.Msg == searchedMessage {
		c.searches.Add(1)
	}
	if strings.HasPrefix(line.Msg, "cannot tell whether the log contained") {
		c.doubt = line.Text
	}
	if line.Msg == "active" || strings.HasPrefix(line.Msg, "standby:") {
		in.established.Store(true)
	}
	if line.Msg == recoveredMessage {
		c.recoveries = append(c.recoveries, line)
	}
	if line.Msg == "publishing existing rows" {
		c.snapshotting.Store(true)
	}
	if strings.HasSuffix(line.Msg, "resuming in a new one") {
		c.resumedSnapshots++
	}
	if line.Fields == nil && c.strayLine == "" && !in.crashing.Load() {
		c.strayLine = in.name + ": " + line.Text
	}
	if strings.Contains(line.Msg, "they will be sent again") { // an incomplete drain
		c.mayDuplicate = true
	}
	if line.Msg == "active" {
		c.tookOver = c.tookOver || (c.lastHolder != nil && c.lastHolder != in)
		c.lastHolder = in
		in.wasActive.Store(true)
	}
	if strings.HasPrefix(line.Msg, givingWayMessage) {
		wasActive := in.wasActive.Swap(false)
		c.gaveWay = append(c.gaveWay, handover{who: in.name, justified: !wasActive || in.host.cutOff.Load()})
	}
}

// activeHost returns the host of the instance that was active last, or nil.
func (c *connector) activeHost() *host {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.lastHolder == nil {
		return nil
	}
	return c.lastHolder.host
}

// allowDuplicates records a crash or a rejection.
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
	Headline string
	Commands []struct{ Run string }
	Error    stop
	CaughtUp bool `json:"caught_up"`
	Unsaved  int  `json:"unsaved_events"`
	InFlight struct {
		Events int
	} `json:"in_flight"`
	Parked struct {
		Events int
	}
	Recovery struct {
		Step string
		Done int
	}
	Snapshot  *struct{}
	Positions struct{ Saved string }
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
