package evidence

import (
	"hash/maphash"

	"github.com/outboxd/outboxd/internal/evidence/internal/versions"
	"github.com/outboxd/outboxd/source"
)

// Content is a hash of a row's published columns. It is valid only in this process. The zero value is unknown.
type Content struct {
	names, types, values uint64
}

// Differs reports whether two rows are known to have different values. That is unknown if a migration between them has
// changed which columns are published.
func (c Content) Differs(other Content) bool {
	return c.names == other.names && c.values != other.values
}

// Converted reports whether a migration between two rows may have changed how their JSON is printed.
func (c Content) Converted(other Content) bool { return c.types != other.types }

// PublishedFunc returns the columns that a table's records depend on.
type PublishedFunc func(*source.Table) ([]string, error)

var contentSeed = maphash.MakeSeed()

// Hasher computes the Content of rows. It is not safe for concurrent use.
type Hasher struct {
	published PublishedFunc
	columns   versions.Cache[hashedColumns]
}

// hashedColumns locates the published columns in one version of a table.
type hashedColumns struct {
	indexes []int
	names   uint64
	types   uint64
}

// NewHasher returns a Hasher. If published is nil, every Content is unknown.
func NewHasher(published PublishedFunc) *Hasher { return &Hasher{published: published} }

// Content returns the hash of a row. It allocates only for the first row of a table's version.
func (h *Hasher) Content(row *source.Row) Content {
	if h.published == nil {
		return Content{}
	}
	columns := h.columns.Of(row.Table, h.locate)
	c := Content{names: columns.names, types: columns.types}
	for _, i := range columns.indexes {
		value := row.Values[i]
		if value.State == source.Absent {
			return Content{}
		}
		c.values = extendHash(c.values+uint64(value.State), maphash.Bytes(contentSeed, value.Data))
	}
	return c
}

func (h *Hasher) locate(t *source.Table) (columns hashedColumns) {
	names, _ := h.published(t) // validation reports an unusable table
	for _, column := range names {
		i := t.Column(column)
		columns.indexes = append(columns.indexes, i)
		columns.names = extendHash(columns.names, maphash.String(contentSeed, column))
		columns.types = extendHash(columns.types, maphash.String(contentSeed, TypeOf(t.Columns[i])))
	}
	return columns
}

// extendHash combines hashes so that their order matters.
func extendHash(sum, next uint64) uint64 { return sum*0x100000001b3 + next }

// TypeOf tells apart the types between which a migration may change the text of a payload. It avoids their names, which
// the log and the catalog need not spell alike, except that both call jsonb and its domains so. The result is stored.
func TypeOf(c source.Column) string {
	switch {
	case c.Type == "jsonb":
		return "jsonb"
	case c.Kind == source.JSON:
		return "json"
	case c.Kind == source.Bytes:
		return "bytes"
	}
	return "text"
}
