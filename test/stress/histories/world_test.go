package histories

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"time"
)

type database string

const (
	postgres database = "postgres"
	mysql    database = "mysql"
	mariadb  database = "mariadb"
)

type idStyle string

const (
	serialIDs idStyle = "serial"
	pooledIDs idStyle = "pooled" // each session of the application reserves blocks of ids
	cachedIDs idStyle = "cached" // the same, by a Postgres sequence with CACHE
	skewedIDs idStyle = "skewed" // Snowflake ids from two hosts whose clocks differ
	uuidIDs   idStyle = "UUID"
)

type timeStyle string

const (
	noTime       timeStyle = "absent"
	zonedTime    timeStyle = "with a zone"
	zonelessTime timeStyle = "without a zone"
)

// habit is what the application does with a row after it has inserted it.
type habit string

const (
	keeps   habit = "keeps"
	updates habit = "updates"
	deletes habit = "deletes"
	expires habit = "expires" // a job deletes the rows that are older than world.keptFor
)

// firstStart combines the initial contents of the table with the start mode.
type firstStart string

const (
	startEmpty    firstStart = "on an empty table"
	startSnapshot firstStart = "with a snapshot"
	startNow      firstStart = "now, after earlier rows"
	startPoller   firstStart = "after a polling relay"
	startRelay    firstStart = "behind Debezium"
)

// world is what stays the same throughout a history.
type world struct {
	seed        uint64
	database    database
	unattended  bool // OUTBOXD_ON_LOST_POSITION=recover
	exactlyOnce bool
	inFile      bool // the checkpoint is a file
	ids         idStyle
	created     timeStyle
	zone        string // the server's, as an offset
	payloadType string // at first
	timestamps  bool   // created_at is also the record's timestamp
	backdated   bool   // the history begins a month ago, as far as created_at shows
	pastCommits bool   // the log shows it too, which MySQL does not allow
	keptFor     time.Duration
	tenants     bool // a pattern selects the table and a second one, which uses the same ids
	partitioned bool
	attaches    bool // Postgres partitions are created on their own and then attached
	habit       habit
	start       firstStart
	earlierRows int
	marking     bool
	purgeAfter  string
	onReject    string
	topics      int
	connectors  int // each has its own table, and all share the topics

	wrongFirstTopic bool // until the first events are published
}

func newWorld(seed uint64, r *rand.Rand) world {
	w := world{
		seed:        seed,
		database:    [...]database{postgres, mysql, mariadb}[seed%3],
		unattended:  *operatorFlag == "none",
		exactlyOnce: chance(r, 35),
		ids:         pick(r, serialIDs, serialIDs, serialIDs, pooledIDs, cachedIDs, uuidIDs, uuidIDs, uuidIDs),
		created:     pick(r, noTime, zonedTime, zonedTime, zonelessTime, zonelessTime, zonelessTime),
		zone:        pick(r, "+00:00", "-08:00", "-08:00", "+09:00"),
		timestamps:  chance(r, 20),
		backdated:   chance(r, 60),
		partitioned: chance(r, 30),
		attaches:    chance(r, 50),
		habit:       pick(r, keeps, keeps, keeps, keeps, updates, deletes, deletes),
		start:       pick(r, startEmpty, startEmpty, startEmpty, startSnapshot, startNow, startNow, startPoller),
		earlierRows: 3 + r.IntN(20),
		marking:     chance(r, 25),
		purgeAfter:  pick(r, "", "", "", "", "", "", "", "", "0s", "7d"),
		onReject:    pick(r, "stop", "stop", "dead-letter", "dead-letter", "skip"),
		topics:      pick(r, 1, 1, 2),
		connectors:  pick(r, 1, 1, 1, 1, 2),
	}
	w.inFile = !w.exactlyOnce && chance(r, 70) // topics are the most expensive part of a history
	if w.start == startNow && w.ids == uuidIDs && chance(r, 25) {
		w.earlierRows = 20_000 // too many to list in a checkpoint
	}
	if w.start == startEmpty {
		w.earlierRows = 0
	}
	if w.start == startPoller {
		w.marking = true
	}
	if w.ids == cachedIDs && w.database != postgres {
		w.ids = pooledIDs
	}
	if w.created == noTime {
		w.timestamps, w.backdated = false, false
		if w.purgeAfter != "" {
			w.purgeAfter = "0s"
		}
	}
	w.vary(rand.New(rand.NewPCG(seed, 2)))
	w.varyOrigin(rand.New(rand.NewPCG(seed, 7)))
	w.partitioned = w.partitioned && w.partitionKey() != ""
	w.attaches = w.attaches && w.partitioned && w.database == postgres
	return w
}

// vary makes the choices that depend on the others.
func (w *world) vary(r *rand.Rand) {
	w.pastCommits = w.backdated && w.database != mysql && chance(r, 70)
	if w.backdated && w.habit == keeps && chance(r, 35) {
		w.habit = expires
		w.keptFor = pick(r, 5*day, 15*day) // less and more than Kafka's retention
	}
	if w.ids == serialIDs && chance(r, 25) {
		w.ids = skewedIDs
	}
	w.tenants = w.connectors == 1 && !w.partitioned && chance(r, 25)
}

// varyOrigin chooses the payload's type, and whether another relay has published the earlier rows.
func (w *world) varyOrigin(r *rand.Rand) {
	w.payloadType = pick(r, "json", "json", "text")
	if chance(r, 18) && !w.tenants {
		w.start = startRelay
		w.pastCommits = false // the import's own time is real
		w.earlierRows = 3 + r.IntN(10)
	}
}

// idsMayMislead reports whether the ids are integers that need not follow the order of the inserts.
func (w world) idsMayMislead() bool {
	return w.ids == pooledIDs || w.ids == cachedIDs || w.ids == skewedIDs
}

// partitionKey returns the column by which the table can be partitioned, if any.
func (w world) partitionKey() string {
	switch {
	case w.created == zonelessTime, w.created == zonedTime && w.database == postgres:
		return "created_at"
	case w.ids != uuidIDs && w.database != postgres:
		return "id"
	}
	return ""
}

func (w world) String() string {
	parts := []string{
		string(w.database), string(w.ids) + " ids", "created_at " + string(w.created), w.payloadType + " payloads", "server at " + w.zone,
		"the application " + string(w.habit) + " rows", "starts " + string(w.start), "on reject " + w.onReject,
	}
	add := func(applies bool, text string) {
		if applies {
			parts = append(parts, text)
		}
	}
	add(w.earlierRows > 0, fmt.Sprint(w.earlierRows, " earlier rows"))
	add(w.exactlyOnce, "exactly once")
	add(w.inFile, "checkpoint file")
	add(w.timestamps, "timestamp column")
	add(w.backdated, "backdated")
	add(w.pastCommits, "past commit times")
	add(w.habit == expires, fmt.Sprintf("rows stay %.0f days", w.keptFor.Hours()/24))
	add(w.tenants, "tenants")
	add(w.partitioned, "partitioned")
	add(w.attaches, "partitions attached")
	add(w.marking, "marking")
	add(w.purgeAfter != "", "purge after "+w.purgeAfter)
	add(w.topics > 1, "two topics")
	add(w.connectors > 1, "two connectors")
	add(w.unattended, "OPERATOR=none")
	return strings.Join(parts, ", ")
}

func newRandom(seed uint64) *rand.Rand { return rand.New(rand.NewPCG(seed, 1)) }

func pick[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

func chance(r *rand.Rand, percent int) bool { return r.IntN(100) < percent }
