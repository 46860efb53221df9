package recovery

import (
	"cmp"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/outboxd/outboxd/source"
)

// Intent describes an unfinished recovery. The checkpoint holds it in place of a log position, so that a recovery that
// is interrupted can be attempted again. Its stored form is "recovery1?" followed by query-escaped fields.
//
// Suppose that the connector's slot is dropped at LSN 100. A recovery creates a new slot at 180, and publishes the rows
// in between from the tables. Lost is then 100, Start is 180, and Complete is false. A second attempt finds the slot
// intact, and only the Intent tells it that rows are missing.
type Intent struct {
	Lost    source.Position // the position that became unusable; empty if there was none
	SavedAt time.Time       // when Lost was saved; zero if unknown
	Start   source.Position // where the log continues; empty until a new slot exists
	// Complete means that every undelivered row is in the log after Start.
	Complete bool
	// Holes means that the log may lack rows even after Start, as when a table was not in the publication for a while.
	Holes bool
	// ReusedIDs means that the server has another history, as after a restore, so its ids may repeat published ones.
	ReusedIDs bool
	// Automatic means that `outboxd run` began the recovery, and so may resume it. It must not resume any other
	// recovery, which may depend on an operator's flags.
	Automatic bool
	// Command is the command line that finishes an operator's recovery, for source.Position.Unfinished to print. It is
	// empty if that has no flags.
	Command string

	// Progress within one attempt, for reopening its stream.
	rows       int64  // how many rows it has published from the tables
	last       string // the fingerprint of the last of those rows
	tablesDone bool   // no rows are left to publish from the tables
}

const intentPrefix = source.RecoveryKind + "1?"

// Position encodes the intent.
func (i Intent) Position() source.Position {
	q := url.Values{}
	set := func(name, value string, present bool) {
		if present {
			q.Set(name, value)
		}
	}
	set("lost", string(i.Lost), i.Lost != "")
	set("saved", i.SavedAt.UTC().Format(time.RFC3339Nano), !i.SavedAt.IsZero())
	set("start", string(i.Start), i.Start != "")
	set("complete", "1", i.Complete)
	set("holes", "1", i.Holes)
	set("reused", "1", i.ReusedIDs)
	set("auto", "1", i.Automatic)
	set("command", i.Command, i.Command != "")
	set("rows", strconv.FormatInt(i.rows, 10), i.rows > 0)
	set("last", i.last, i.last != "")
	set("done", "1", i.tablesDone)
	return source.Position(intentPrefix + q.Encode())
}

// ParseIntent decodes a position of kind source.RecoveryKind.
func ParseIntent(p source.Position) (Intent, error) {
	text, ok := strings.CutPrefix(string(p), intentPrefix)
	if !ok {
		version := strings.TrimSuffix(intentPrefix, "?")
		return Intent{}, fmt.Errorf("parse the recovery's position: its version is not %s", version)
	}
	i, err := parseIntentFields(text)
	if err != nil {
		return Intent{}, fmt.Errorf("parse the recovery's position: %w", err)
	}
	return i, nil
}

func parseIntentFields(query string) (Intent, error) {
	q, err := url.ParseQuery(query)
	if err != nil {
		return Intent{}, err
	}
	i := Intent{
		Lost:       source.Position(q.Get("lost")),
		Start:      source.Position(q.Get("start")),
		Complete:   q.Has("complete"),
		Holes:      q.Has("holes"),
		ReusedIDs:  q.Has("reused"),
		Automatic:  q.Has("auto"),
		Command:    q.Get("command"),
		last:       q.Get("last"),
		tablesDone: q.Has("done"),
	}
	if q.Has("saved") {
		i.SavedAt, err = time.Parse(time.RFC3339Nano, q.Get("saved"))
		if err != nil {
			return Intent{}, err
		}
	}
	if q.Has("rows") {
		i.rows, err = strconv.ParseInt(q.Get("rows"), 10, 64)
		if err != nil {
			return Intent{}, err
		}
	}
	return i, nil
}

// Restarted returns the intent for a new attempt, which compares the tables with Kafka again and so has no progress.
func (i Intent) Restarted() Intent {
	i.rows = 0
	i.last = ""
	i.tablesDone = false
	return i
}

// Latest returns the newest log position in the intent: Start if there is one yet, and otherwise Lost.
func (i Intent) Latest() source.Position { return cmp.Or(i.Start, i.Lost) }
