package amend

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

var outbox = tableOf("id", "key", "payload", "status")

func tableOf(columns ...string) *source.Table {
	t := &source.Table{Schema: "shop", Name: "outbox"}
	for _, name := range columns {
		t.Columns = append(t.Columns, source.Column{Name: name})
	}
	return t
}

// valuesOf parses words, of which "-" is an absent value.
func valuesOf(text string) (values []source.Value) {
	for word := range strings.FieldsSeq(text) {
		switch word {
		case "-":
			values = append(values, source.Value{})
		case "NULL":
			values = append(values, source.Value{State: source.Null})
		default:
			values = append(values, source.Value{State: source.Present, Data: []byte(word)})
		}
	}
	return values
}

// transaction does what a decoder does.
type transaction struct {
	Editor
	pending []source.Row
	next    uint32
}

func begin() *transaction {
	tx := &transaction{}
	tx.Columns = func(*source.Table) database.EventColumns {
		return database.EventColumns{ID: "id", Payload: "payload", Published: []string{"id", "key", "payload"}}
	}
	return tx
}

func (tx *transaction) insert(rows ...string) {
	for _, row := range rows {
		tx.pending = append(tx.pending, source.Row{Table: outbox, Index: tx.next, Values: valuesOf(row)})
		tx.next++
	}
}

// update takes "before > after".
func (tx *transaction) update(images string) (own bool) {
	return tx.Apply(tx.pending, updateOf(images)).Own
}

func updateOf(images string) Update {
	before, after, _ := strings.Cut(images, ">")
	return Update{Table: outbox, Before: valuesOf(before), After: valuesOf(after)}
}

func (tx *transaction) leave() {
	tx.Leave(tx.pending)
	tx.pending = nil
}

func (tx *transaction) texts() (rows []string) {
	for _, row := range tx.pending {
		var words []string
		for _, v := range row.Values {
			words = append(words, [...]string{source.Absent: "-", source.Null: "NULL", source.Present: string(v.Data)}[v.State])
		}
		rows = append(rows, strings.Join(words, " "))
	}
	return rows
}

func TestUpdatesOfPendingRows(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		inserted, updates, want string
		lastIsOwn               bool
	}{
		"by the key":              {"1 a {} new, 2 b {} new", "2 - - - > 2 b two new", "1 a {} new, 2 b two new", true},
		"by the whole row":        {"1 a {} new, 1 b {} new", "1 a {} other > 1 a one new", "1 a one new, 1 b {} new", true},
		"by a composite key":      {"1 a {} x, 1 a {} y", "1 - - x > - - one -", "1 a one x, 1 a {} y", true},
		"an unchanged value":      {"1 a large new", "1 - - - > 1 b - new", "1 b large new", true},
		"a changed key":           {"1 a {} new", "1 - - - > 2 - - -, 2 - - - > - - two -", "2 a two new", true},
		"a former key":            {"1 a {} new", "1 - - - > 2 - - -, 1 - - - > - - one -", "2 a {} new", false},
		"a row inserted again":    {"1 a one new, 1 a {} new", "1 - - - > 1 a two new", "1 a one new, 1 a two new", true},
		"twins":                   {"1 a {} new, 1 a {} new", "1 a {} new > 1 a one new, 1 a {} new > 1 a one new", "1 a one new, 1 a one new", true},
		"an earlier row":          {"2 a {} new", "1 - - - > 1 a one new", "2 a {} new", false},
		"no identity":             {"1 a {} new", "- - - - > 1 a one new", "1 a {} new", false},
		"an erasure":              {"1 a one new", "1 - - - > 1 NULL NULL done", "1 a one new", false}, //nolint:dupword // two columns
		"an empty document":       {"1 a {} new", "1 - - - > 1 a one new, 1 - - - > 1 a {} new", "1 a one new", false},
		"after an erasure":        {"1 a one new", "1 - - - > - - NULL -, 1 - - - > - NULL - -", "1 a one new", false},
		"an erasure, undone":      {"1 a one new", "1 a one new > 1 b NULL new, 1 b NULL new > 1 b two new", "1 b two new", true},
		"a key among NULLs":       {"1 a {} new", "1 NULL NULL new > 1 a one old", "1 a one old", true},                //nolint:dupword // two columns
		"another key among NULLs": {"1 a {} x, 2 a {} y", "NULL NULL NULL x > 1 a one z", "1 a one z, 2 a {} y", true}, //nolint:dupword // three columns
		"NULL in a twin":          {"1 a NULL new, 1 a one new", "1 a NULL new > 1 a two new", "1 a two new, 1 a one new", true},
		"a payload that is NULL":  {"1 a NULL new", "1 - - - > 1 b NULL new", "1 b NULL new", true},
	} {
		tx := begin()
		tx.insert(strings.Split(c.inserted, ",")...)
		own := false
		for images := range strings.SplitSeq(c.updates, ",") {
			own = tx.update(images)
		}
		expect.Equal(t, name+": rows", strings.Join(tx.texts(), ", "), c.want)
		expect.Equal(t, name+": the last update writes an event", own, c.lastIsOwn)
	}
}

func TestUpdateAfterDDLFindsItsColumns(t *testing.T) {
	t.Parallel()
	tx := begin()
	tx.insert("1 a {} new")
	tx.Apply(tx.pending, Update{Table: tableOf("added", "payload", "id"), Before: valuesOf("- - 1"), After: valuesOf("x one 1")})
	expect.Equal(t, "the row", tx.texts()[0], "1 a one new")
}

func TestOnlyAPublishedChangeOfARowThatHasLeftIsLate(t *testing.T) {
	t.Parallel()
	for images, late := range map[string]bool{
		"1 - - - > 1 a two new":     true,
		"1 - - - > 1 b - new":       true,
		"1 - - - > 1 a one done":    false,
		"1 - - - > 1 a - done":      false,
		"1 - - - > 1 a NULL new":    false,
		"2 - - - > 2 a two new":     false,
		"1 - - - > 3 a one new":     true,
		"1 - - - > - - - done":      false,
		"1 - - - > - a one done":    false,
		"1 a one new > 1 a two new": true,
		"2 a one new > 2 a two new": false,
		"- - - new > - - two -":     true, // it may be that row
		"- - - new > - - - done":    false,
	} {
		tx := begin()
		tx.insert("1 a one new")
		tx.leave()
		tx.update(images)
		expect.Equal(t, images, tx.Changes().Late != nil, late)
		tx.Reset()
		expect.Equal(t, "the changes of the next transaction", tx.Changes(), Changes{})
	}
}

func TestOnlyAPatchOfAPublishedColumnCounts(t *testing.T) {
	t.Parallel()
	for column, counts := range map[int]bool{2: true, 3: false} {
		tx := begin()
		tx.insert("1 a one new")
		tx.Apply(tx.pending, Update{Table: outbox, Before: valuesOf("1 - - -"), After: valuesOf("1 a - -"), Patched: []int{column}})
		expect.Equal(t, "a patch of "+outbox.Columns[column].Name, tx.Changes().Patched != nil, counts)
	}
}

func TestRowThatHasLeftIsFoundByItsIdentity(t *testing.T) {
	t.Parallel()
	for images, late := range map[string]bool{"- - - x > 2 a one x": true, "- - - x > 1 a one x": false, "- - - y > 1 a two y": false} {
		tx := begin()
		tx.Identity = func(*source.Table) []string { return []string{"status"} }
		tx.insert("1 a one x")
		tx.leave()
		expect.Equal(t, images, tx.Apply(nil, updateOf(images)).Late, late)
	}
}

// Postgres omits each unchanged value that is stored out of line.
func TestOmittedLongValuesOfARowThatHasLeftAreUnchanged(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("x", longValue)
	for after, late := range map[string]bool{"1 - - done": false, "1 " + long + " one done": false, "1 - two new": true, "1 y" + long + " - new": true} {
		tx := begin()
		tx.insert("1 " + long + " one new")
		tx.leave()
		expect.Equal(t, strings.ReplaceAll(after, long, "long"), tx.Apply(nil, updateOf("1 - - - > "+after)).Late, late)
	}
}

func TestChangeThatAGeneratedColumnDependsOnCounts(t *testing.T) {
	t.Parallel()
	for images, counts := range map[string]bool{
		"1 - one new > 1 - two new":  true,
		"1 - - - > - - two -":        true,
		"1 - one new > 1 - one done": false,
		"1 - one new > 1 - NULL new": false,
		"1 a one new > 1 b two new":  false,
		"2 - one new > 2 - two new":  false,
	} {
		for _, hasLeft := range []bool{false, true} {
			tx := begin()
			tx.insert("1 a one new")
			if hasLeft {
				tx.leave()
			}
			u := updateOf(images)
			u.Generated = []Generated{{Column: 1, From: []int{2}}, {Column: 3, From: []int{2}}}
			tx.Apply(tx.pending, u)
			expect.Equal(t, images, tx.Changes().Generated != nil, counts)
		}
	}
}

//test:tier norace
func TestUpdatesOfAHugeTransaction(t *testing.T) {
	t.Parallel()
	const first, forgotten, end = 10, 10 + maxSummaries, 10 + maxSummaries + 2000
	tx := begin()
	row := []source.Row{{Table: outbox, Values: valuesOf("0 a one new")}}
	for id := first; id < end; id++ {
		row[0].Values[0].Data = strconv.AppendInt(row[0].Values[0].Data[:0], int64(id), 10)
		tx.Leave(row)
		row[0].Index++
	}
	expect.Equal(t, "summaries", len(tx.left.pages)*pageSummaries, maxSummaries)

	for _, c := range []struct {
		id     int
		images string
		late   bool
	}{
		{first, "ID - - - > ID a two new", true},
		{first, "ID - - - > ID a one done", false},
		{forgotten - 1, "ID - - - > ID a one done", false},
		{forgotten, "ID - - - > ID a two new", true},
		{end - 1, "ID a one new > ID a two new", true},
		{end - 1, "ID - - - > ID a one done", true}, // nothing shows that it is harmless
		{end - 1, "ID a one new > ID a one done", false},
		{end - 1, "ID - - - > - - - done", false},
		{end - 1, "ID - - - > ID a NULL done", false},
		{first - 1, "ID - - - > ID a two new", false},
		{first - 1, "ID a one new > ID a two new", false},
		{end, "ID - - - > ID a two new", false},
	} {
		images := strings.ReplaceAll(c.images, "ID", strconv.Itoa(c.id))
		expect.Equal(t, images+" is late", tx.Apply(nil, updateOf(images)).Late, c.late)
	}
}

func TestRollbackThatNeedsADroppedVersionIsLate(t *testing.T) {
	t.Parallel()
	tx := begin()
	tx.insert("1 a one new")
	outer := tx.Savepoint(tx.next)
	tx.update("1 - - - > - - two -")
	inner := tx.Savepoint(tx.next)
	tx.update("1 - - - > - - six -")
	tx.LimitUndo(tx.undo.bytes - 1)

	tx.RollBack(tx.pending, inner)
	expect.Equal(t, "the row", tx.texts()[0], "1 a two new")
	expect.Equal(t, "late with the version", tx.Changes().Late != nil, false)
	tx.RollBack(tx.pending, outer)
	expect.Equal(t, "late without it", tx.Changes().Late != nil, true)
}

// The row left with an update that was then undone, so its summary has the values of the second attempt.
func TestRepeatedUpdateAfterARollbackIsLate(t *testing.T) {
	t.Parallel()
	tx := begin()
	tx.insert("1 a one new")
	s := tx.Savepoint(tx.next)
	tx.update("1 - - - > 1 a two new")
	tx.leave()
	tx.RollBack(nil, s)
	expect.Equal(t, "changes after the rollback", tx.Changes(), Changes{})
	expect.Equal(t, "late", tx.Apply(nil, updateOf("1 - - - > 1 a two new")).Late, true)
}

// The model is a table that copies itself at each savepoint.
func TestRandomTransactionsEndAsCommitted(t *testing.T) {
	t.Parallel()
	type savepoint struct {
		Savepoint
		table []string
	}
	random := rand.New(rand.NewPCG(1, 2))
	tx := begin()
	for range 500 {
		var table []string
		var savepoints []savepoint
		for step := range 40 {
			row := strconv.Itoa(step) + " k p" + strconv.Itoa(step) + " new"
			switch n := random.IntN(10); {
			case n < 3 || len(table) == 0:
				table = append(table, row)
				tx.insert(row)
			case n < 7:
				i := random.IntN(len(table))
				before := table[i]
				if random.IntN(2) == 0 {
					before = strings.Fields(before)[0] + " - - -"
				}
				table[i] = row
				tx.update(before + ">" + row)
			case n < 9:
				savepoints = append(savepoints, savepoint{tx.Savepoint(tx.next), slices.Clone(table)})
			case len(savepoints) > 0:
				savepoints = savepoints[:1+random.IntN(len(savepoints))]
				s := savepoints[len(savepoints)-1]
				tx.RollBack(tx.pending, s.Savepoint)
				table, tx.pending, tx.next = slices.Clone(s.table), tx.pending[:s.rows], s.rows
			}
		}
		if got := tx.texts(); !slices.Equal(got, table) {
			t.Fatalf("rows %q, want %q", got, table)
		}
		tx.Reset()
		tx.pending, tx.next = nil, 0
	}
}
