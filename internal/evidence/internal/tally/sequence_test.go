package tally

import (
	"strconv"
	"testing"
	"time"

	"github.com/outboxd/outboxd/source"
)

var sequenced = &source.Table{Name: "outbox", Columns: []source.Column{{Name: "id"}, {Name: "seq", Kind: source.Number}}}

func byID(*source.Table) Columns       { return Columns{ID: "id"} }
func bySequence(*source.Table) Columns { return Columns{ID: "id", Sequence: "seq"} }

// sequencedRows returns rows with text ids and the numbers from first to last.
func sequencedRows(first, last int) (rows []source.Row) {
	for n := first; n <= last; n++ {
		rows = append(rows, source.Row{Table: sequenced, Tx: &source.Tx{CommitAt: noon}, Values: []source.Value{
			{Data: []byte("id-" + strconv.Itoa(n)), State: source.Present}, {Data: []byte(strconv.Itoa(n)), State: source.Present},
		}})
	}
	return rows
}

func TestSequenceFindsALateCommit(t *testing.T) {
	t.Parallel()
	read := count(Tally{}, bySequence, sequencedRows(1, 50), sequencedRows(52, 100))
	requireFindings(t, "by the column", read, bySequence, sequencedRows(1, 100), Read, NeverRead, Read)
	requireFindings(t, "without it", read, byID, sequencedRows(1, 100), Surplus)
}

// Counting by the id alone is what 0.3.0 does after a downgrade.
func TestSequenceThatHasFallenBehindIsNotUsed(t *testing.T) {
	t.Parallel()
	upgraded := count(Tally{}, bySequence, sequencedRows(1, 50))
	downgraded := count(upgraded, byID, sequencedRows(51, 60))
	downgraded.tables[0].bySequence = upgraded.tables[0].bySequence
	requireFindings(t, "in memory", downgraded, bySequence, sequencedRows(1, 60), Read)
	requireFindings(t, "stored", count(downgraded, bySequence), bySequence, sequencedRows(1, 60), Read)
}

func TestCreationTimesConvertBothWays(t *testing.T) {
	t.Parallel()
	for _, text := range []string{"2026-01-01 00:00:00", "2026-12-31 23:59:59.999999", "2028-02-29 12:00:00.5"} {
		want, err := time.Parse(time.DateTime, text)
		if err != nil {
			t.Fatal(err)
		}
		created := parseCreated([]byte(text), false)
		if got := new(layout).timeOf(created); !got.Equal(want) {
			t.Errorf("%s is read as %s", text, got)
		}
		if createdOfTime(want) != created {
			t.Errorf("%s has another number as a candidate", text)
		}
	}
}

// A job has deleted two rows, and the gap has three. Without their commit times the table would seem to have a surplus.
func TestLaterCommitsDoNotHideDeletions(t *testing.T) {
	t.Parallel()
	rows := sequencedRows(1, 8)
	for i, hours := range []int{0, 0, 1, 1, 5, 6, 6, 6} {
		rows[i].Tx = &source.Tx{CommitAt: noon.Add(time.Duration(hours) * time.Hour)}
	}
	census := NewCensus(count(Tally{}, byID, rows[:5]), byID)
	kept := rows[2:]
	var traits []Traits
	for i := range kept {
		traits = append(traits, census.Add(&kept[i], Ordinary, true))
	}
	for i, want := range []Finding{Aged, Aged, Inconclusive, NeverRead, NeverRead, NeverRead} {
		if got := census.Find("outbox", kept[i].Values[0].Data, traits[i]); got != want {
			t.Errorf("row %s: finding %d, want %d", kept[i].Values[0].Data, got, want)
		}
	}
}
