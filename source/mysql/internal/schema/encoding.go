package schema

import (
	"bytes"
	"compress/flate"
	"encoding/base64"
	"encoding/json"
	"io"

	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// storedSet is a Set as JSON. It is saved as a part of the position, so its format must not change.
type storedSet struct {
	Databases map[string]string `json:"d,omitempty"`
	Tables    []storedTable     `json:"t,omitempty"`
	Vacant    [][2]string       `json:"v,omitempty"` // database and name of each outbox that has no table now
}

type storedTable struct {
	Table   [3]string   `json:"t"` // database, name, character set
	Columns [][3]string `json:"c"` // name, type, character set
}

// maxDecodedBytes protects against damaged text.
const maxDecodedBytes = 64 << 20

// Encode returns the set as JSON, compressed with DEFLATE, in unpadded URL-safe base64. An empty set is "".
// A table with the same columns as another adds only a few bytes.
func (s *Set) Encode() string {
	if s.IsEmpty() {
		return ""
	}
	stored := storedSet{Databases: s.databases}
	for _, t := range s.tables {
		table := storedTable{Table: [3]string{t.Name.Schema, t.Name.Name, t.Charset}}
		for _, c := range t.Columns {
			table.Columns = append(table.Columns, [3]string{c.Name, c.Type, c.Charset})
		}
		stored.Tables = append(stored.Tables, table)
	}
	for _, name := range s.vacant {
		stored.Vacant = append(stored.Vacant, [2]string{name.Schema, name.Name})
	}

	// Nothing below can fail: the level is valid, the values are strings, and the writer is a buffer.
	var compressed bytes.Buffer
	w, _ := flate.NewWriter(&compressed, flate.BestCompression)
	_ = json.NewEncoder(w).Encode(stored)
	_ = w.Close()
	return base64.RawURLEncoding.EncodeToString(compressed.Bytes())
}

// Parse decodes the result of Encode. Any other text gives an empty set, because rows can be decoded without one as
// long as their tables do not change.
func Parse(text string) *Set {
	compressed, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil || text == "" {
		return &Set{}
	}
	var stored storedSet
	decompressed := io.LimitReader(flate.NewReader(bytes.NewReader(compressed)), maxDecodedBytes)
	if err := json.NewDecoder(decompressed).Decode(&stored); err != nil {
		return &Set{}
	}

	s := &Set{databases: stored.Databases}
	for _, table := range stored.Tables {
		t := Table{Name: sqltext.TableName{Schema: table.Table[0], Name: table.Table[1]}, Charset: table.Table[2]}
		for _, c := range table.Columns {
			t.Columns = append(t.Columns, sqltext.Column{Name: c[0], Type: c[1], Charset: c[2]})
		}
		s.tables = append(s.tables, t)
	}
	for _, name := range stored.Vacant {
		s.vacant = append(s.vacant, sqltext.TableName{Schema: name[0], Name: name[1]})
	}
	return s
}
