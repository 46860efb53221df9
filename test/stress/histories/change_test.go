package histories

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// A change makes outboxd publish later rows elsewhere, or as other bytes, than the earlier ones. Those stay delivered.
type change struct {
	name    string
	prepare func(*connector, *rand.Rand) // usually stops the connector
	apply   func(*connector, *rand.Rand)
}

var changes = []change{
	{"new topic", (*connector).outage, (*connector).changeTopic},
	{"new format", (*connector).outage, (*connector).changeFormat},
	{"new payload type", (*connector).sometimesOutage, (*connector).changePayloadType},
	{"new cluster", (*connector).prepareMove, (*connector).changeCluster},
}

// lossTiming says when the log is lost, relative to a change.
type lossTiming string

const (
	noLoss     lossTiming = ""
	lossBefore lossTiming = " after a lost log"
	lossAfter  lossTiming = " before a lost log"
)

func (ch change) kind(loss lossTiming) *stepKind {
	return &stepKind{name: ch.name + string(loss), play: func(c *connector, r *rand.Rand) {
		ch.prepare(c, r)
		if loss == lossBefore {
			c.stop()
			c.discardLog()
		}
		ch.apply(c, r)
		if loss != lossAfter && chance(r, 30) {
			return // the following steps begin before the connector has run with the change
		}
		c.repair(r)
		if chance(r, 70) {
			c.write(r)
			c.repair(r)
		}
		if loss == lossAfter {
			c.loseLog(r)
		} else if chance(r, 50) {
			c.checkAndFollowAdvice(r)
		}
	}}
}

var restoreKind = &stepKind{name: "restore", play: (*connector).restore}

// withChanges inserts up to three changes into half of the histories, and a restore into some. A change is often made
// twice, which takes a topic or a cluster back to the first one.
func withChanges(steps []step, w world, r *rand.Rand) []step {
	insert := func(kind *stepKind) {
		steps = slices.Insert(steps, r.IntN(len(steps)+1), step{kind: kind, connector: r.IntN(w.connectors), seed: r.Uint64()})
	}
	if chance(r, 50) {
		ch := pick(r, changes...)
		for range pick(r, 1, 1, 2, 2, 3) {
			insert(ch.kind(pick(r, noLoss, noLoss, lossBefore, lossAfter)))
			if chance(r, 60) {
				ch = pick(r, changes...)
			}
		}
	}
	if chance(r, 12) {
		insert(restoreKind)
	}
	return steps
}

func (c *connector) sometimesOutage(r *rand.Rand) {
	if chance(r, 50) {
		c.outage(r)
	}
}

// publishTo tells the model where the stopped connector will publish. The model first learns of all that was published
// before, and so knows the order of records in different topics and clusters.
func (c *connector) publishTo(d destination) {
	c.kafka.sync()
	c.audit()
	c.kafka.watch(d)
	if d.cluster != c.destination.cluster {
		c.forgetEnds()
	}
	c.left = append(c.left, c.destination)
	c.destination, c.moving, c.returned = d, true, c.returned || slices.Contains(c.left, d)
	if c.logUnusable {
		c.logBecameUnusable()
	}
}

// moveTo is publishTo for a move that the operator means.
func (c *connector) moveTo(d destination) {
	c.publishTo(d)
	c.moveConsumer(d)
}

func (c *connector) changeTopic(*rand.Rand) {
	prefix := otherPrefix
	if c.destination.prefix == otherPrefix {
		prefix = topicPrefix
	}
	c.moveTo(destination{c.destination.cluster, prefix})
	c.configureTopic()
}

// configureTopic makes the settings name the destination's topics.
func (c *connector) configureTopic() {
	prefix := c.destination.prefix
	switch {
	case c.env["OUTBOXD_TOPIC_ROUTE_BY"] == "":
		c.set("OUTBOXD_TOPIC", prefix+"{aggregate_type}")
	case prefix == topicPrefix:
		c.set("OUTBOXD_TOPIC_ROUTE_REPLACEMENT", "") // as the import has left it
	default:
		c.set("OUTBOXD_TOPIC_ROUTE_REPLACEMENT", prefix+"${routedByValue}")
	}
}

// pickOther returns one of the choices, but not current.
func pickOther(r *rand.Rand, current string, choices ...string) string {
	return pick(r, slices.DeleteFunc(choices, func(choice string) bool { return choice == current })...)
}

func (c *connector) changeFormat(r *rand.Rand) {
	c.kafka.sync()
	c.audit()
	for _, e := range filter(c.events, (*event).delivered) {
		e.otherForm = true
	}
	c.set("OUTBOXD_PAYLOAD_FORMAT", pickOther(r, c.env["OUTBOXD_PAYLOAD_FORMAT"], "raw", "envelope", "cloudevents", "cloudevents-json", "connect-json"))
}

// changePayloadType converts the column, which changes how the server prints the payloads or how a format embeds them.
func (c *connector) changePayloadType(r *rand.Rand) {
	statement := "ALTER TABLE %s MODIFY payload %s NOT NULL"
	types := []string{"text", "json"}
	if c.world.database == postgres {
		statement = "ALTER TABLE %s ALTER payload TYPE %s USING payload::%[2]s"
		types = append(types, "jsonb")
	}
	c.payloadType = pickOther(r, c.payloadType, types...)
	c.app.endTransactions()
	c.audit()
	for _, table := range c.tables() {
		c.ddl(fmt.Sprintf(statement, table, c.payloadType))
	}
	c.note("the payload's type becomes %s", c.payloadType)
	for _, e := range c.events {
		e.otherForm, e.rewritten, e.retyped = true, true, e.delivered()
	}
}

// retypedSinceNewestRow reports whether the payload's type has changed since the connector read the highest id of a table.
func (c *connector) retypedSinceNewestRow() bool {
	highest := map[string]*event{}
	for _, e := range filter(c.events, (*event).delivered) {
		if h := highest[e.table]; h == nil || cmp.Or(cmp.Compare(len(e.id), len(h.id)), cmp.Compare(e.id, h.id)) >= 0 {
			highest[e.table] = e
		}
	}
	return slices.ContainsFunc(slices.Collect(maps.Values(highest)), func(e *event) bool { return e.retyped })
}

// prepareMove follows the first two steps of "Another Kafka cluster" in docs/operate/year.md. The application keeps writing.
func (c *connector) prepareMove(r *rand.Rand) {
	c.repair(r)
	c.releaseAll()
	c.repair(r)
	c.stop()
	if chance(r, 70) {
		c.write(r)
	}
}

func (c *connector) otherCluster() *cluster {
	if c.destination.cluster == c.server.clusters[0] {
		return c.server.clusters[1]
	}
	return c.server.clusters[0]
}

func (c *connector) changeCluster(*rand.Rand) {
	c.switchCluster(func() { c.moveTo(destination{c.otherCluster(), c.destination.prefix}) })
}

// switchCluster follows the other steps. move gives the model the new destination.
func (c *connector) switchCluster(move func()) {
	mustRun := func(args ...string) {
		if result := c.command(args...); result.exit != 0 {
			c.giveUp(adviceFails, "the move to another cluster fails at %s: %s", strings.Join(args, " "), result.found)
		}
	}
	inTopic := strings.HasPrefix(c.env["OUTBOXD_CHECKPOINT"], "kafka:")
	export := fmt.Sprint("file:move-", c.label, c.step, ".checkpoint")
	if inTopic {
		mustRun("checkpoint", "copy", "--to", export)
	}
	move()
	c.set("OUTBOXD_KAFKA_BROKERS", c.destination.cluster.broker)
	mustRun("setup", "--topics", strings.Join(c.kafka.topicNames(c.destination), ","))
	if inTopic {
		mustRun("checkpoint", "copy", "--from", export)
	}
	c.set("OUTBOXD_START", "resume")
}

func (c *connector) checkAndFollowAdvice(r *rand.Rand) {
	if result := c.command("check"); result.advice() != nil {
		c.follow(result, r)
		c.repair(r)
	}
}

var fixedSeeds = regexp.MustCompile(`histories SEED=(\d+) HISTORIES=(\d+) .*OPERATOR=present`)

func TestFixedSeedsHaveEveryChange(t *testing.T) {
	makefile, err := os.ReadFile("../../../Makefile")
	if err != nil {
		t.Fatal(err)
	}
	match := fixedSeeds.FindStringSubmatch(string(makefile))
	if match == nil {
		t.Fatal("the Makefile has no fixed seeds")
	}
	first, _ := strconv.ParseUint(match[1], 10, 64)
	count, _ := strconv.ParseUint(match[2], 10, 64)
	var played strings.Builder
	for seed := range count {
		fmt.Fprintln(&played, describeHistory(generate(first+seed)))
	}
	wanted := []string{restoreKind.name, string(startRelay), string(lossBefore), string(lossAfter)}
	for _, ch := range changes {
		wanted = append(wanted, ch.name)
	}
	for _, m := range mistakes {
		wanted = append(wanted, m.name)
	}
	for _, p := range purgings {
		wanted = append(wanted, string(p))
	}
	wanted = append(wanted,
		accident{wrongDeploy, continuousPurging, shortRetention}.String(),
		accident{deletedTopic, jobWithBoundary, longRetention}.String(),
		accident{deletedTopic, continuousPurging, laterRetention}.String())
	for _, name := range wanted {
		if !strings.Contains(played.String(), name) {
			t.Errorf("no fixed seed has %q", name)
		}
	}
}
