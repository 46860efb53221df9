package ledger

import (
	"reflect"
	"strconv"
	"testing"

	"github.com/outboxd/outboxd/source/database"
)

func TestKnownLossLastsUntilARecovery(t *testing.T) {
	t.Parallel()
	l := &Ledger{}
	l.Start(database.TableStart{Table: table})
	for _, child := range []string{"added", "dropped", "dropped"} {
		l.Start(database.TableStart{Table: child, Unknown: true, Supplement: true, LeftOut: unknownRows()})
	}
	for i := range 3 * maxExclusions { // merging the later, uncertain gaps must not hide the first
		l.Start(database.TableStart{Table: table, Unknown: true, Supplement: true})
		l.SealGaps(map[string]Unaccounted{table: {Rows: rows(noon, strconv.Itoa(i)), Certain: i == 0}})
	}
	l.Start(database.TableStart{Table: "added"})
	l, err := Parse(l.EncodeFor(nil))
	if err != nil {
		t.Fatal(err)
	}
	if got, want := l.Unpublished(), (Unpublished{Tables: []string{table}, Children: []string{"dropped"}}); !reflect.DeepEqual(got, want) {
		t.Errorf("unpublished: %+v, want %+v", got, want)
	}
	if l.HasUnsealedGaps() {
		t.Errorf("a gap needs a census: %s", l.EncodeFor(nil))
	}
	l.CloseGaps([]string{table})
	if l.Unpublished().Any() {
		t.Errorf("after a recovery: %s", l.EncodeFor(nil))
	}
}
