package stored

import (
	"context"
	"crypto/sha256"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/recovery"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/release"
	"github.com/outboxd/outboxd/internal/base/release/storedtest"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/internal/deadletter"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql"
	"github.com/outboxd/outboxd/source/postgres"
	"github.com/outboxd/outboxd/source/snapshot"
)

// The first release that stored each part.
const (
	withLedger         = "0.2.0" // and the purge note
	withTally          = "0.3.0"
	withPurgeCutoff    = "0.4.0"
	withAlteredRows    = "0.5.0"
	withSnapshotCounts = "0.6.0"
	withOffsets        = "0.9.0" // and the breaks in the loss note
	withDefaults       = "0.9.0" // the ledger's topic_by and key_by
)

// lastUnsigned is the last release whose instances did not sign their saves. It stored no erasures either.
const lastUnsigned = "0.9.0"

// scenarios has the first release with each scenario of the recorder, and the fewest fixtures that it has.
var scenarios = map[string]struct {
	since    string
	fixtures int
}{
	"excluded": {"0.1.0", 5}, "snapshot": {"0.1.0", 5}, "paused": {"0.1.0", 2}, "refused": {"0.1.0", 2}, "adding": {"0.1.0", 2},
	"recovery": {"0.2.0", 4}, "long-ledger": {"0.2.0", 1}, "teardown": {"0.2.0", 2}, "cutover": {"0.2.0", 2},
	"tenants": {"0.3.0", 2}, "attached": {"0.3.0", 2}, "large": {"0.3.0", 1},
	"baseline": {"0.4.0", 1}, "sequence": {"0.4.0", 1}, "unlogged-tenant": {"0.4.0", 1},
	"deleted": {"0.5.0", 2},
	"moved":   {"0.6.0", 2},
	"lost":    {"0.7.0", 2},
	"broken":  {"0.9.0", 2}, "hidden-update": {"0.9.0", 1}, "truncated": {"0.9.0", 1},
}

func TestEachReleaseHasItsScenarios(t *testing.T) {
	t.Parallel()
	counts := map[string]int{}
	for _, f := range storedtest.All(t) {
		counts[f.Version+"/"+f.Scenario]++
	}
	for _, r := range release.All() {
		for name, s := range scenarios {
			if (storedtest.Fixture{Version: r.Version}).Since(s.since) {
				expect.AtLeast(t, "fixtures of "+r.Version+"/"+name, counts[r.Version+"/"+name], s.fixtures)
			}
		}
		if !(storedtest.Fixture{Version: lastUnsigned}).Since(r.Version) {
			expect.AtLeast(t, "fixtures of "+r.Version+"/erased", counts[r.Version+"/erased"], 2)
		}
	}
}

func TestStoredStateOpensWhole(t *testing.T) {
	t.Parallel()
	for _, f := range storedtest.All(t) {
		t.Run(f.String(), func(t *testing.T) {
			t.Parallel()
			store := openStore(t, f)
			letters := deadletter.New(deadletter.Config{Conn: deadLetterTopic(f.DeadLetters), Topic: "dead-letters", Name: f.Name})
			saved, err := store.Load(t.Context())
			if f.Scenario == "deleted" {
				expect.ErrorIs(t, err, checkpoint.ErrNone)
				expectEqual(t, "all letters", visited(t, letters.AllEvents), f.Facts.Deleted)
				expectEqual(t, "the letters after the deletion note", visited(t, letters.EventsSinceDeletion), nil)
				return
			}
			require.NoError(t, "load the checkpoint", err)
			state, err := evidence.Load(saved)
			require.NoError(t, "load the evidence", err)

			expectPosition(t, f, saved.Position)
			expectDecisions(t, f, saved)
			expectSigner(t, f, saved)
			expectParked(t, f, saved.Parked, letters)
			expectLedger(t, f, saved, state)
			expectTally(t, f, saved, state)
			expectDefaults(t, f, saved)
			expectOffsets(t, f, saved, state)
			expectNotes(t, f, store, state)
		})
	}
}

// expectSigner checks the scenario whose last save is an instance's, in the releases after lastUnsigned.
func expectSigner(t *testing.T, f storedtest.Fixture, saved checkpoint.Checkpoint) {
	t.Helper()
	if (storedtest.Fixture{Version: lastUnsigned}).Since(f.Version) {
		expect.Equal(t, "the instance that saved", saved.SavedBy(), checkpoint.Instance{})
	} else if f.Scenario == "paused" {
		expect.Equal(t, "the host that saved", saved.SavedBy().Host, storedtest.Host)
	}
}

func expectPosition(t *testing.T, f storedtest.Fixture, at source.Position) {
	t.Helper()
	if f.Scenario == "teardown" { // package teardown tests what its intent contains
		expect.Equal(t, "the kind of position", at.Kind(), source.TeardownKind)
		expect.Fault(t, at.Unfinished(), fault.CodeUnfinished)
		return
	}
	expect.Equal(t, "the position", string(at), f.Facts.Position)

	stage := ""
	switch f.Scenario {
	case "recovery":
		intent, err := recovery.ParseIntent(at)
		require.NoError(t, "parse the recovery's intent", err)
		expect.Equal(t, "the lost position", string(intent.Lost), f.Facts.Earlier)
		expect.Equal(t, "the intent, saved again", intent.Position(), at)
		at = intent.Start
	case "cutover":
		at = command.PreparedPosition(at)
	case "snapshot":
		stage = "snapshot in progress)"
		expectCursor(t, f, at)
	case "adding":
		stage = "adding tables)"
	case "truncated":
		expect.Contains(t, "the position", string(at), "&counters="+f.Facts.Table)
	case "tenants", "unlogged-tenant":
		expect.Contains(t, "the position", string(at), at.Kind()+"4?")
	case "hidden-update":
		expect.Contains(t, "the position", string(at), "&updated="+f.Facts.Table)
	}

	describe := mysql.DescribePosition
	if f.Database == "postgres" {
		describe = postgres.DescribePosition
	}
	coordinates, gotStage, _ := strings.Cut(describe(at), " (")
	if coordinates == "" {
		t.Errorf("the source cannot decode %q", at)
	}
	expect.Equal(t, "the position's stage", gotStage, stage)
}

func expectCursor(t *testing.T, f storedtest.Fixture, at source.Position) {
	t.Helper()
	_, query, _ := strings.Cut(string(at), "?")
	fields, err := url.ParseQuery(query)
	require.NoError(t, "parse the position", err)
	cursor, err := snapshot.ParseCursor(fields.Get("snapshot"))
	require.NoError(t, "parse the snapshot's cursor", err)
	require.Equal(t, "unfinished tables", len(cursor.Tables), 1)
	table := cursor.Tables[0]
	expect.Equal(t, "the snapshot's table", table.Schema+"."+table.Name, f.Facts.Table)
	expect.AtLeast(t, "rows read", cursor.Done, 1)
	expect.Equal(t, "columns of the last row's sort key", len(table.After), len(table.Order))
	if f.Since(withSnapshotCounts) {
		expect.Equal(t, "rows read and unread", cursor.Done+table.Unread, f.Facts.SnapshotRows)
	}
}

// expectDecisions checks the skips, the pause, and the event at which publishing stopped.
func expectDecisions(t *testing.T, f storedtest.Fixture, saved checkpoint.Checkpoint) {
	t.Helper()
	var skipped []string
	for _, s := range saved.Skipped {
		skipped = append(skipped, s.ID)
		expect.Equal(t, "the skip", s, checkpoint.Skipped{Topic: f.Facts.Topic, ID: s.ID, Table: f.Facts.Table, Reason: "null_key", At: s.At})
		expectRecent(t, "the skip", s.At, saved.SavedAt)
	}
	expectEqual(t, "skipped events", skipped, f.Facts.Skipped)

	require.Equal(t, "paused", saved.Paused != nil, f.Facts.PausedBy != "")
	if saved.Paused != nil {
		expect.Prefix(t, "paused by", saved.Paused.By, f.Facts.PausedBy)
		expect.Equal(t, "the reason for the pause", saved.Paused.Why, f.Facts.PausedWhy)
		expectRecent(t, "the pause", saved.Paused.At, saved.SavedAt)
	}

	if f.Facts.Refused != "" {
		require.Equal(t, "an event is refused", saved.Refused != nil, true)
		want := checkpoint.Refused{Tx: saved.Done.Tx, Row: f.Facts.Done, ID: f.Facts.Refused, Table: f.Facts.Table, Reason: "null_key"}
		expect.Equal(t, "the refused event", *saved.Refused, want)
		expect.Equal(t, "delivered rows of its transaction", saved.Done.Rows, f.Facts.Done)
	}
}

func expectParked(t *testing.T, f storedtest.Fixture, entries []checkpoint.Parked, log *deadletter.Log) {
	t.Helper()
	require.Equal(t, "parked entries", len(entries), min(1, len(f.Facts.Parked)))
	if len(entries) == 0 {
		return
	}
	entry, first := &entries[0], f.Facts.Parked[0]
	expect.Equal(t, "the entry's id", entry.ID, checkpoint.ParkedID(f.Facts.Topic, entry.Key, false, first.ID))
	expect.Equal(t, "the entry's key", string(entry.Key), first.Key)
	expect.Equal(t, "the entry's first event", entry.Event, first.ID)
	expect.Equal(t, "the entry's table", entry.Table, f.Facts.Table)
	expect.Equal(t, "the entry's reason", entry.Reason, first.Reason)
	expect.Equal(t, "the entry's events", entry.Events, len(f.Facts.Parked))

	letters, err := parking.FirstLetters(t.Context(), log, *entry, 100)
	require.NoError(t, "read the letters", err)
	var got []storedtest.Letter
	for _, letter := range letters {
		got = append(got, contentsOf(t, f, letter))
		expectRecent(t, "the letter's commit", letter.CommitAt, entry.Since)
	}
	expectEqual(t, "the letters", got, f.Facts.Parked)
	expect.Equal(t, "the first letter's detail", letters[0].Detail, entry.Detail)
}

// contentsOf summarizes a letter, and checks what all the letters of a fixture share.
func contentsOf(t *testing.T, f storedtest.Fixture, letter parking.Letter) storedtest.Letter {
	t.Helper()
	expect.Equal(t, "the letter's table", letter.Row.Table.String(), f.Facts.Table)
	parts := map[string]string{} // headers or columns
	var key, payload, topic string
	if m := letter.Message; m != nil {
		for _, h := range m.Headers {
			parts[h.Name] = string(h.Value)
		}
		key, payload, topic = string(m.Key), string(m.Value), m.Topic
		expect.Equal(t, "the letter's event type", parts["eventType"], "created")
	} else {
		for i, column := range letter.Row.Table.Columns {
			parts[column.Name] = string(letter.Row.Values[i].Data)
			if column.Name == "aggregate_id" {
				expect.Equal(t, "the state of the row's key", letter.Row.Values[i].State, source.Null)
			}
		}
		payload, topic = parts["payload"], "outbox.event."+parts["aggregate_type"]
	}
	expect.Equal(t, "the letter's topic", topic, f.Facts.Topic)
	expect.Equal(t, "the id in the letter's event", parts["id"], letter.Event())
	return storedtest.Letter{
		ID: letter.Event(), Key: key, Reason: letter.Reason, WaitsFor: letter.WaitsFor,
		Payload: fmt.Sprintf("%x", sha256.Sum256([]byte(payload))),
	}
}

func expectLedger(t *testing.T, f storedtest.Fixture, saved checkpoint.Checkpoint, state *evidence.State) {
	t.Helper()
	table := f.Facts.Table
	hasLedger := f.Since(withLedger) && f.Scenario != "cutover"
	require.Equal(t, "the ledger knows the table's history", state.Recorded(table), hasLedger)
	if !hasLedger {
		return
	}
	expect.Equal(t, "the ledger, saved again", savedAgain(saved, state).Ledger, saved.Ledger)

	for reason, ids := range map[evidence.Reason][]string{
		evidence.ReasonLeftOut: f.Facts.LeftOut,
		evidence.ReasonSkipped: f.Facts.Skipped,
		"":                     append([]string{"5"}, f.Facts.Altered...), // no scenario excludes row 5
	} {
		for _, id := range ids {
			expect.Equal(t, "the exclusion of row "+id, state.ExcludedAs(table, []byte(id)), reason)
		}
	}
	// Altered rows are stored as an exclusion. They were understood if they are not one now, and yet are saved again.
	if f.Facts.Altered != nil && f.Since(withAlteredRows) {
		expect.Contains(t, "the ledger", saved.Ledger, "a published column was updated")
	}
}

func expectTally(t *testing.T, f storedtest.Fixture, saved checkpoint.Checkpoint, state *evidence.State) {
	t.Helper()
	table := f.Facts.Table
	hasTally := f.Since(withTally) && f.Scenario != "cutover" && f.Scenario != "teardown"
	expect.Equal(t, "the tally counts all rows", state.CountsAllRows(), hasTally && !f.Facts.PartialTally)
	if !hasTally {
		return
	}
	expect.Equal(t, "the tally, saved again", savedAgain(saved, state).Tally, saved.Tally)
	if f.Facts.Read > 0 {
		expect.Equal(t, "rows read", state.RowsRead(table), f.Facts.Read)
		expect.Equal(t, "the highest id", state.HighestID(table), f.Facts.HighestID)
		expectRecent(t, "the last commit", state.LastCommit(), saved.SavedAt)
	}
	if f.Facts.LeftOutRows > 0 {
		expect.Equal(t, "rows left out", state.LeftOutRows()[table], fmt.Sprint(f.Facts.LeftOutRows))
	}
}

// The ledger says that the default topic and key are columns. Without that, an upgrade must refuse no migration.
func expectDefaults(t *testing.T, f storedtest.Fixture, saved checkpoint.Checkpoint) {
	t.Helper()
	if f.Scenario != "excluded" {
		return
	}
	schema, name, _ := strings.Cut(f.Facts.Table, ".")
	c := configtest.Load(t)
	routing.Recall(c, saved)
	isRefused := func(columns ...string) bool {
		table := &source.Table{Schema: schema, Name: name}
		for _, column := range append(columns, "id", "event_type", "payload") {
			table.Columns = append(table.Columns, source.Column{Name: column, Type: "text"})
		}
		return routing.RefuseMigration(c, table) != nil
	}
	expect.Equal(t, "the unchanged table is refused", isRefused("aggregate_type", "aggregate_id"), false)
	expect.Equal(t, "dropping the topic column is refused", isRefused("aggregate_id"), f.Since(withDefaults))
	expect.Equal(t, "dropping the key column is refused", isRefused("aggregate_type"), f.Since(withDefaults))
	if f.Since(withDefaults) {
		expect.Equal(t, "adding event_id is refused", isRefused("aggregate_type", "aggregate_id", "event_id"), false)
	}
}

func expectOffsets(t *testing.T, f storedtest.Fixture, saved checkpoint.Checkpoint, state *evidence.State) {
	t.Helper()
	expect.Equal(t, "the offsets, saved again", savedAgain(saved, state).Offsets, saved.Offsets)
	expect.Equal(t, "the checkpoint has a break", state.HasOpenBreak(&evidence.Losses{}), f.Facts.Broken)
	if !f.Since(withOffsets) || (f.Scenario != "excluded" && f.Scenario != "broken") {
		return
	}
	require.Equal(t, "the topic has records", len(f.Facts.Ends) > 0, true)
	ends := map[int32]int64{}
	for partition, end := range state.Ends(t.Context(), evidence.Today{Brokers: f.Facts.Brokers})[f.Facts.Topic] {
		if end > 0 {
			ends[int32(partition)] = end
		}
	}
	expect.Equal(t, "the topic's ends", fmt.Sprint(ends), fmt.Sprint(f.Facts.Ends))
}

func savedAgain(saved checkpoint.Checkpoint, state *evidence.State) checkpoint.Checkpoint {
	again := checkpoint.Checkpoint{Position: saved.Position}
	state.SaveTo(&again, nil)
	return again
}

func expectNotes(t *testing.T, f storedtest.Fixture, store checkpoint.Store, state *evidence.State) {
	t.Helper()
	purged, err := store.LoadPurgeNote(t.Context())
	require.NoError(t, "load the purge note", err)
	if began, ended := f.Facts.PurgeBegan, f.Facts.PurgeEnded; !began.IsZero() {
		expectBetween(t, "the purge", purged.At, began, ended)
		if f.Since(withPurgeCutoff) {
			expectBetween(t, "the purge's cutoff", purged.Cutoff, began.Add(-time.Millisecond), purged.At)
		}
	}

	attached, err := store.LoadAttachNote(t.Context())
	require.NoError(t, "load the attach note", err)
	expect.Equal(t, "the attach note", attached, f.Facts.Attached)

	text, err := store.LoadLossNote(t.Context())
	require.NoError(t, "load the loss note", err)
	losses, err := evidence.ParseLosses(text)
	require.NoError(t, "parse the loss note", err)
	if text != "" {
		expect.Equal(t, "the loss note, saved again", losses.Encode(), text)
	}
	switch f.Scenario {
	case "lost":
		expect.Equal(t, "the loss note has a break", state.HasOpenBreak(losses), f.Since(withOffsets))
	case "erased":
		expect.Contains(t, "the loss note, saved again", losses.Encode(), `"erasures":`)
	}
	for _, name := range f.Facts.GivenUp {
		expect.Equal(t, name+" was given up", losses.Knows(nil, name), true)
	}
	// An offer's name is a hash of its rows, which are in the ledger's periods or in the note.
	offers := state.Offers(losses, evidence.Today{})
	require.Equal(t, "offers", len(offers), len(f.Facts.Offers))
	for i, offer := range offers {
		expect.Prefix(t, "the offer's name", offer.Name, f.Facts.Offers[i])
	}
}

func visited(t *testing.T, scan func(context.Context, func(table string, id []byte)) error) (ids []string) {
	t.Helper()
	require.NoError(t, "scan the letters", scan(t.Context(), func(_ string, id []byte) { ids = append(ids, string(id)) }))
	return ids
}

func expectEqual[T comparable](t *testing.T, what string, got, want []T) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("%s = %+v, want %+v", what, got, want)
	}
}

// expectRecent checks that a time is from the same scenario as another.
func expectRecent(t *testing.T, what string, got, other time.Time) {
	t.Helper()
	expectBetween(t, what, got, other.Add(-10*time.Minute), other.Add(10*time.Minute))
}

func expectBetween(t *testing.T, what string, got, from, to time.Time) {
	t.Helper()
	if got.Before(from) || got.After(to) {
		t.Errorf("the time of %s is %s, want %s to %s", what, got, from, to)
	}
}
