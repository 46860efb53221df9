package histories

import (
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/outboxd/outboxd/test/support/harness"
)

// smallLimit is the size above which an event is rejected, until the operator raises the limit.
const smallLimit = 2048

// connector is an outbox table, the settings and the process that publish it, and the model of both.
type connector struct {
	*history
	label    string
	table    string
	env      map[string]string
	instance *process
	lastExit result // of the last instance
	events   []*event

	destination     destination
	subscribed      destination   // where its consumer reads
	left            []destination // where it has published before
	returned        bool          // it has gone back to one of those
	borrowsSettings bool          // env and destination are those of a command, and not the instance's
	moving          bool          // it has not caught up since the destination changed
	relaying        bool          // another relay is publishing its events
	payloadType     string

	offsets, savedOffsets offsets
	openLosses            map[string]bool // the topics that were deleted with its events, until a recovery or a give-up
	reportedBreak         bool
	breakNames            map[string][]string // that it has printed, by topic

	idBlocks      int        // blocks of pooled ids in use
	jobDue        bool       // time has passed since the clean-up job ran
	deletesAtOnce bool       // the application deletes rows in the transaction that inserts them
	busy          *rand.Rand // if set, the application writes during the next command

	paused       bool
	logUnusable  bool // the connector cannot continue from its checkpoint
	logLost      bool // because the slot was dropped or the binlog purged, and recover has not been tried yet
	swapped      bool
	restored     bool
	purged       bool // outboxd has been told to delete rows
	recoveries   int
	otherDoubts  bool // see noteDoubts
	acceptedGaps []*acceptedGap
	offers       map[string]*offer // by name
	nameInJob    string            // that of an offer which the operator has accepted

	// These matter in an unattended world.
	attempt             attempt
	streak              int  // lost logs
	recoveringByCommand bool // the command has begun a recovery, and may not have finished it
	leftToOperator      bool // the connector has given up a recovery halfway

	// These limit what outboxd is required to do without asking. They never excuse a wrong success.
	unusual  bool // more has happened than writes, clean stops, retention and lost logs
	tampered bool // the table or the checkpoint was replaced, or rows bypassed the log
	inDoubt  bool // outboxd has reason to doubt rows that it did deliver
	gapOpen  bool // the same, until recover has examined what checkpoint set passed over

	swapUnexamined bool // no recovery has followed the last table swap
}

func (c *connector) doubts() bool { return c.inDoubt || c.gapOpen }

func newConnector(h *history, index int) *connector {
	w := h.world
	c := &connector{history: h, label: string(rune('a' + index)), payloadType: w.payloadType, offers: map[string]*offer{}}
	c.destination = destination{h.server.clusters[0], topicPrefix}
	c.subscribed = c.destination
	c.offsets, c.savedOffsets = newOffsets(), newOffsets()
	c.openLosses, c.breakNames = map[string]bool{}, map[string][]string{}
	h.kafka.watch(c.destination)
	c.table = "outbox_" + c.label
	c.env = map[string]string{
		"OUTBOXD_NAME":                    h.name + "-" + c.label,
		"PGSSLMODE":                       harness.PostgresSSLMode,
		"OUTBOXD_SOURCE_URL":              h.server.db.URL("cdc"),
		"OUTBOXD_TABLES":                  c.table,
		"OUTBOXD_KAFKA_BROKERS":           c.destination.cluster.broker,
		"OUTBOXD_KAFKA_MAX_MESSAGE_BYTES": strconv.Itoa(smallLimit),
		"OUTBOXD_PAYLOAD_FORMAT":          "raw",
		"OUTBOXD_CHECKPOINT":              "kafka:" + h.kafka.checkpoints,
		"OUTBOXD_CHECKPOINT_INTERVAL":     "50ms",
		"OUTBOXD_DEAD_LETTER_TOPIC":       h.kafka.deadLetters,
		"OUTBOXD_ON_REJECT":               w.onReject,
		"OUTBOXD_ON_REUSED_IDS":           "publish", // the histories examine what the commands make of such ids
		"OUTBOXD_PURGE_AFTER":             w.purgeAfter,
		"OUTBOXD_HTTP_ADDR":               h.server.http[index],
		"OUTBOXD_HTTP_TOKEN":              "the-operator's-token",
	}
	if w.tenants {
		c.table = "first_" + c.table
		c.env["OUTBOXD_TABLES"] = "*_outbox_" + c.label
	}
	if w.inFile {
		c.env["OUTBOXD_CHECKPOINT"] = "file:" + c.label + ".checkpoint"
	}
	if w.exactlyOnce {
		c.env["OUTBOXD_DELIVERY"] = "exactly-once"
		c.env["OUTBOXD_TRANSACTION_INTERVAL"] = "20ms"
		if w.connectors > 1 {
			c.env["OUTBOXD_CHECKPOINT"] += "." + c.label // as by default
			h.kafka.extraTopics = append(h.kafka.extraTopics, h.kafka.checkpoints+"."+c.label)
		}
	}
	if w.timestamps {
		c.env["OUTBOXD_COLUMN_TIMESTAMP"] = "created_at"
		c.env["OUTBOXD_COLUMN_TIMESTAMP_ZONE"] = w.zone
	}
	if w.unattended {
		c.env["OUTBOXD_ON_LOST_POSITION"] = "recover"
	}
	if w.marking {
		c.env["OUTBOXD_MARK_DELIVERED"] = "published_at = now()"
	}
	return c
}

func (c *connector) slot() string { return strings.ReplaceAll(c.env["OUTBOXD_NAME"], "-", "_") }

func (c *connector) secondTenant() string { return "second_outbox_" + c.label }

func (c *connector) tables() []string {
	if c.world.tenants {
		return []string{c.table, c.secondTenant()}
	}
	return []string{c.table}
}

func (c *connector) note(format string, args ...any) {
	if c.world.connectors > 1 {
		format = c.label + ": " + format
	}
	c.history.note(format, args...)
}

func (c *connector) set(name, value string) {
	c.env[name] = value
	c.note("%s=%s", name, value)
}

func (c *connector) exactlyOnce() bool { return c.env["OUTBOXD_DELIVERY"] == "exactly-once" }

func (c *connector) rejectsOversized() bool {
	return c.env["OUTBOXD_KAFKA_MAX_MESSAGE_BYTES"] == strconv.Itoa(smallLimit)
}

// applySkipPolicy excludes the events that a process with the current settings may skip.
func (c *connector) applySkipPolicy() {
	if c.env["OUTBOXD_ON_REJECT"] != "skip" || !c.rejectsOversized() {
		return
	}
	for _, e := range c.events {
		if e.oversized {
			e.exclude("OUTBOXD_ON_REJECT=skip")
		}
	}
}

// firstStart starts a connector that has no checkpoint. The table's rows are published or left out, as start says.
func (c *connector) firstStart(start firstStart) {
	c.app.endTransactions()
	if start == startRelay {
		c.takeOver(newRandom(c.world.seed + 1))
		return
	}
	mode := map[firstStart]string{
		startEmpty: "auto", startSnapshot: harness.DatedSnapshot, startNow: harness.DatedNow, startPoller: harness.DatedSnapshot,
	}[start]
	c.set("OUTBOXD_START", mode)
	if start == startPoller {
		c.set("OUTBOXD_SNAPSHOT_WHERE", "published_at IS NULL")
	}
	filtered := c.env["OUTBOXD_SNAPSHOT_WHERE"] != ""
	for _, e := range c.events {
		e.earlier = true
		if start == startNow || (filtered && e.polled) {
			e.exclude("the first start")
			e.leftOut = true
		}
	}
	if r := newRandom(c.world.seed + 1); chance(r, 10) {
		c.delayFirstSave(r)
	}
	c.repair(newRandom(c.world.seed))
}

func (c *connector) start() {
	if !c.running() {
		c.note("outboxd run")
		c.applySkipPolicy()
		if c.world.unattended {
			c.beginAttempt()
		}
		c.instance = c.spawn("run")
	}
}

// running reports whether an instance is running. If it has exited, the model learns why.
func (c *connector) running() bool {
	if c.instance == nil {
		return false
	}
	exited := c.instance.exited()
	if c.world.unattended {
		c.noticeRecovery()
	}
	if !exited {
		return true
	}
	c.lastExit = c.collect(c.instance)
	c.instance = nil
	if c.lastExit.exit == 0 {
		c.kafka.apply()
		c.saveOffsets()
	} else {
		c.loseUnsavedOffsets()
	}
	if c.lastExit.exit > 0 {
		c.note("the connector exits with %d %s", c.lastExit.exit, c.lastExit.code)
	}
	if c.world.unattended {
		c.judgeStop(c.lastExit)
	}
	if c.lastExit.exit == 3 {
		c.logBecameUnusable()
	}
	return false
}

func (c *connector) stop() {
	if !c.running() {
		return
	}
	c.note("SIGTERM")
	c.instance.signal(syscall.SIGTERM)
	if !c.instance.exitsWithin(patience) {
		c.giveUp(stalled, "the connector ignores SIGTERM")
	}
	c.running()
}

func (c *connector) kill() {
	if c.running() {
		c.note("SIGKILL")
		c.unusual = true
		c.instance.kill()
		c.running()
	}
}

func (c *connector) logBecameUnusable() {
	c.kafka.sync()
	c.logUnusable = true
	retyped := c.retypedSinceNewestRow()
	for _, e := range c.events {
		e.retypedInLoss = e.retypedInLoss || retyped
		e.lost = e.lost || !e.delivered()
		e.exposedToLoss = true
		e.movedInLoss = e.movedInLoss || c.moving
	}
}

type status struct {
	State         string
	Ready         bool
	Headline      string
	CaughtUp      bool                 `json:"caught_up"`
	UnsavedEvents int                  `json:"unsaved_events"`
	InFlight      struct{ Events int } `json:"in_flight"`
	Paused        *struct{}
	Snapshot      *struct{}
	Parked        struct{ Entries []struct{ ID string } }
}

var statusClient = &http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{}}

// status returns the zero status if the instance does not answer.
func (c *connector) status() (s status) {
	answer := c.get("/status")
	if lossName.MatchString(answer) {
		c.checkBreaks(answer)
	}
	if c.instance != nil {
		c.checkReportedTables(c.instance, answer)
	}
	_ = json.Unmarshal([]byte(answer), &s)
	return s
}

// get returns what the instance answers at a path, which may be nothing.
func (c *connector) get(path string) string {
	response, err := statusClient.Get("http://" + c.env["OUTBOXD_HTTP_ADDR"] + path)
	if err != nil {
		return ""
	}
	defer response.Body.Close()
	body, _ := io.ReadAll(response.Body) // the callers ask again
	return string(body)
}

// awaited returns the events that a running instance has yet to deliver or park. With automatic recovery they include
// those of a lost log, so that no later command can hide their loss.
func (c *connector) awaited() []*event {
	c.kafka.apply()
	return filter(c.events, func(e *event) bool {
		recoverable := c.world.unattended && !e.bypassed && !e.passedOver
		return e.owed() && !e.parked && (e.inLog() || recoverable)
	})
}

// await waits until the instance has delivered and checkpointed what the log holds, or is paused. It returns false if
// the instance exits instead.
func (c *connector) await() bool {
	began := time.Now()
	var waiting, delivered []*event
	var s status
	settled := poll(patience, func() bool {
		if !c.running() {
			return true
		}
		if time.Since(began) > time.Second {
			c.app.commitLongTransaction() // the instance may be waiting for it
		}
		waiting = c.awaited()
		if len(waiting) > 0 && !c.paused {
			return false
		}
		delivered = filter(c.events, (*event).delivered)
		searched := c.instance.hasSearched() // before the status, which then shows the result
		s = c.status()
		bypassed := filter(c.events, func(e *event) bool { return e.bypassed })
		reportsBypass := len(bypassed) > 0 && s.Headline == "Some committed rows are not being published."
		idle := (s.Ready || reportsBypass) && s.CaughtUp && s.Snapshot == nil && s.UnsavedEvents == 0 && s.InFlight.Events == 0
		return (idle && searched) || (s.Paused != nil && (s.Ready || c.logUnusable)) // a lost log makes a paused instance unready
	})
	if !settled {
		c.kill()
		if c.world.unattended {
			c.checkRecovered()
		}
		what := fmt.Sprintf("its state is %q", s.State)
		if len(waiting) > 0 {
			what = "it does not deliver " + describe(waiting)
		}
		c.giveUp(stalled, "the connector runs, but %s", what)
	}
	if !c.running() {
		return false
	}
	c.paused = s.Paused != nil
	if !c.paused {
		if slices.ContainsFunc(delivered, func(e *event) bool { return !e.settled }) {
			c.kafka.sync() // the repeats after a crash precede the checkpoint, but may not have been read yet
		}
		for _, e := range delivered {
			e.settled = true
		}
		c.saveOffsets()
		c.logUnusable, c.logLost, c.moving = false, false, false
		c.checkRecovered()
	}
	return true
}

// caughtUp reports whether the connector is running and has nothing left to do. It waits if that is a matter of time.
func (c *connector) caughtUp() bool {
	if !c.running() || !c.await() || c.paused {
		return false
	}
	return !slices.ContainsFunc(c.events, (*event).owed)
}
