package deadletter

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/outboxd/outboxd/source"
)

// row is the JSON form of a source.Row that could not be turned into a message. It is the value of that row's dead
// letter, and has everything that is needed to route the row again when it is released.
type row struct {
	Schema  string    `json:"schema"`
	Table   string    `json:"table"`
	Tx      string    `json:"transaction"`
	Index   uint32    `json:"row"`
	At      time.Time `json:"commit_time"`
	Loose   bool      `json:"from_table,omitempty"` // At is then the time at which the row was read
	Columns []column  `json:"columns"`
}

type column struct {
	Name    string      `json:"name"`
	Type    string      `json:"type"`
	Kind    source.Kind `json:"kind"`
	NotNull bool        `json:"not_null,omitempty"`
	State   string      `json:"state,omitempty"` // stateNull, stateAbsent, or empty if there is a value
	Value   []byte      `json:"value,omitempty"` // base64, because it may be binary
}

const (
	stateNull   = "null"
	stateAbsent = "absent"
)

func encodeRow(r *source.Row) ([]byte, error) {
	out := row{
		Schema: r.Table.Schema,
		Table:  r.Table.Name,
		Tx:     r.Tx.ID,
		Index:  r.Index,
		At:     r.Tx.CommitAt.UTC(),
		Loose:  r.Tx.Loose,
	}
	for i, c := range r.Table.Columns {
		if i >= len(r.Values) {
			break
		}
		v := column{Name: c.Name, Type: c.Type, Kind: c.Kind, NotNull: c.NotNull}
		switch r.Values[i].State {
		case source.Null:
			v.State = stateNull
		case source.Absent:
			v.State = stateAbsent
		default:
			v.Value = r.Values[i].Data
		}
		out.Columns = append(out.Columns, v)
	}
	return json.Marshal(out)
}

func decodeRow(value []byte) (source.Row, error) {
	var in row
	if err := json.Unmarshal(value, &in); err != nil {
		return source.Row{}, fmt.Errorf("invalid row: %w", err)
	}
	r := source.Row{
		Table: &source.Table{Schema: in.Schema, Name: in.Table},
		Tx:    &source.Tx{ID: in.Tx, CommitAt: in.At, Loose: in.Loose},
		Index: in.Index,
	}
	for _, c := range in.Columns {
		definition := source.Column{Name: c.Name, Type: c.Type, Kind: c.Kind, NotNull: c.NotNull}
		r.Table.Columns = append(r.Table.Columns, definition)
		v := source.Value{State: source.Present, Data: c.Value}
		switch c.State {
		case stateNull:
			v = source.Value{State: source.Null}
		case stateAbsent:
			v = source.Value{State: source.Absent}
		}
		r.Values = append(r.Values, v)
	}
	return r, nil
}
