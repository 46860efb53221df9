package position

import (
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// Fingerprint identifies the catalog rows that make up a publication. It reveals a publication that was altered and
// then restored. Say that a table is removed from the publication, gets a row, and is added again. The row is silently
// missing from the stream and the publication looks as before, but the table's entry has a new OID.
type Fingerprint struct {
	// Version is the xmin of the pg_publication row, which ALTER PUBLICATION … SET changes.
	// It is empty if the position has no fingerprint.
	Version string
	// Tables maps each table to the OIDs of the catalog entries that publish it, joined by "+".
	// ADD TABLE and SET TABLE create new entries.
	Tables map[pgsql.Table]string
}

// String returns the stored form: "version,schema.name:entries,…".
func (f Fingerprint) String() string {
	if !f.IsRecorded() {
		return ""
	}
	fields := []string{f.Version}
	for _, t := range slices.SortedFunc(maps.Keys(f.Tables), pgsql.Compare) {
		fields = append(fields, tableField(t, f.Tables[t]))
	}
	return strings.Join(fields, ",")
}

func parseFingerprint(text string) (Fingerprint, error) {
	if text == "" {
		return Fingerprint{}, nil
	}
	fields := strings.Split(text, ",")
	fingerprint := Fingerprint{Version: fields[0], Tables: make(map[pgsql.Table]string)}
	for _, field := range fields[1:] {
		t, entries, err := parseTableField(field)
		if err != nil {
			return Fingerprint{}, err
		}
		fingerprint.Tables[t] = entries
	}
	return fingerprint, nil
}

// interrupted is a special value in Fingerprint.Tables, for a tenant whose rows may have been missing from the log for
// a while. It equals no OID, so every validation sees a changed entry. The possible loss is thus
// reported even after its cause has been repaired.
const interrupted = "interrupted"

// IsInterrupted reports whether Position.WithInterrupted has been called for a table.
func (f Fingerprint) IsInterrupted(t pgsql.Table) bool { return f.Tables[t] == interrupted }

// AnyInterrupted reports whether IsInterrupted is true for some table.
func (f Fingerprint) AnyInterrupted() bool {
	return slices.Contains(slices.Collect(maps.Values(f.Tables)), interrupted)
}

// ShareEntry reports whether two values of Fingerprint.Tables have a catalog entry in common. That entry then published
// the table throughout.
func ShareEntry(a, b string) bool {
	entriesOfB := strings.Split(b, "+")
	return slices.ContainsFunc(strings.Split(a, "+"), func(entry string) bool {
		return slices.Contains(entriesOfB, entry)
	})
}

// TableOIDs maps each relation that a stream follows to the configured name that its rows are published under.
// A rename keeps the OID, so a name can have several. Say that outbox is renamed to outbox_old, a new outbox is
// created, and the application still writes to outbox_old. Both OIDs then map to outbox.
type TableOIDs map[uint32]pgsql.Table

// String returns the stored form: "schema.name:oid,…".
func (o TableOIDs) String() string {
	var fields []string
	for _, oid := range slices.Sorted(maps.Keys(o)) {
		fields = append(fields, tableField(o[oid], fmt.Sprint(oid)))
	}
	return strings.Join(fields, ",")
}

// ByName returns the OIDs of each name.
func (o TableOIDs) ByName() map[pgsql.Table][]uint32 {
	byName := make(map[pgsql.Table][]uint32, len(o))
	for oid, name := range o {
		byName[name] = append(byName[name], oid)
	}
	return byName
}

func parseOIDs(text string) (TableOIDs, error) {
	oids := TableOIDs{}
	for field := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == ',' }) {
		t, value, err := parseTableField(field)
		if err != nil {
			return nil, err
		}
		oid, err := strconv.ParseUint(value, 10, 32)
		if err != nil {
			return nil, fmt.Errorf("OID of table %s: %w", t, err)
		}
		oids[uint32(oid)] = t
	}
	return oids, nil
}

// tableField encodes "schema.name:value".
func tableField(t pgsql.Table, value string) string {
	schema := strings.ReplaceAll(url.QueryEscape(t.Schema), ".", "%2E") // the first dot ends the schema
	return schema + "." + url.QueryEscape(t.Name) + ":" + value
}

func parseTableField(field string) (t pgsql.Table, value string, err error) {
	qualified, value, hasValue := strings.Cut(field, ":")
	escapedSchema, escapedName, hasSchema := strings.Cut(qualified, ".")
	schema, schemaErr := url.QueryUnescape(escapedSchema)
	name, nameErr := url.QueryUnescape(escapedName)
	if !hasValue || !hasSchema || schemaErr != nil || nameErr != nil {
		return pgsql.Table{}, "", fmt.Errorf("malformed table entry %q", field)
	}
	return pgsql.Table{Schema: schema, Name: name}, value, nil
}
