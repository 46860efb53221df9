package accountingtest

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/sortkey"
)

// A Shape is a kind of ids.
type Shape string

// The shapes.
const (
	Serial Shape = "serial"
	Pooled Shape = "pooled" // three writers take turns, each with a block of 50 ids
	Random Shape = "random"
)

// Shapes lists them.
var Shapes = []Shape{Serial, Pooled, Random}

// A Week numbers the events of a week that ends a minute ago. Every tenth number is unused.
type Week struct {
	Shape  Shape
	Events int
	// Snapshot gives the events one commit time, at the end of the week.
	Snapshot bool

	end time.Time
}

// Fill commits the week's events, and delivers them. The World must have no rows yet.
func (k *Week) Fill(w *World) {
	k.end = time.Now().UTC().Add(-time.Minute).Truncate(time.Second)
	if k.Shape != Serial {
		w.Key = sortkey.Key{Basis: sortkey.Time, Name: `"created_at"`, ByCreation: true}
	}
	if k.Shape == Random {
		w.Table = &source.Table{Schema: Outbox.Schema, Name: Outbox.Name, Columns: slices.Clone(Outbox.Columns)}
		w.Table.Columns[0] = source.Column{Name: "id", Type: "text"}
	}
	for n := range k.Events {
		if n%10 != 5 {
			w.Add(k.Event(n))
		}
	}
	w.Deliver()
}

// Event returns the event with a number. Those from k.Events on follow the week, a millisecond apart.
func (k *Week) Event(n int) Event {
	e := Event{ID: strconv.Itoa(n + 1), Aggregate: fmt.Sprint("order-", n%7)}
	switch k.Shape {
	case Pooled:
		e.ID = strconv.Itoa(n/150*150 + n%3*50 + n%150/3 + 1)
	case Random:
		e.ID = fmt.Sprintf("%.12x", sha256.Sum256([]byte(e.ID)))
	case Serial:
	}
	e.Created = k.end.Add(time.Duration(n-k.Events) * (7 * 24 * time.Hour / time.Duration(k.Events))).Truncate(time.Millisecond)
	if n >= k.Events {
		e.Created = k.end.Add(time.Duration(n-k.Events+1) * time.Millisecond)
	}
	e.Committed = e.Created
	if k.Snapshot && n < k.Events {
		e.Committed = k.end
	}
	return e
}
