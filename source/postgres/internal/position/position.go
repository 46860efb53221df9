// Package position defines the contents and the stored format of a PostgreSQL source.Position.
//
// The format is a version followed by query-escaped fields in a fixed order, on one line:
//
//	pg1?system=…&timeline=…&database=…&slot=…&publication=…&marks=…
//	[&oids=…&ddl=…&validated=…][&attached=…][&inuse=…][&messages=…]&lsn=…
//
// The field "marks" holds the Fingerprint. Unknown fields are ignored and an unknown version is an error.
//
// A position inside a snapshot ends with "&snapshot=…" and has version "pg2", because a reader that ignored its
// cursor would skip the remaining rows.
//
// A position with "&patterns=…" has version "pg4", with or without a cursor. It lists every tenant, so its long fields
// are compressed by package packed.
package position

import (
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pglogrepl"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/packed"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/snapshot"
)

// Position is a decoded source.Position. Besides the LSN, it records which server and which tables were read, so that a
// restart can tell whether continuing from the LSN would miss rows.
//
// If OUTBOXD_TABLES gains a table while the position is at 100, that table's rows before 100 were never delivered. So a
// position lists the tables that it covers, which are those whose rows have been delivered up to it. The list is kept
// in two encoded fields, which must change together:
//
//	Fingerprint  maps each covered table to the catalog entries that put it in the publication
//	OIDs         maps the OID of each relation that the stream follows to its configured name
type Position struct {
	System      string // the cluster's system identifier
	Timeline    int32
	Database    string
	Slot        string
	Publication uint32 // OID, so that a recreated publication is detected
	Fingerprint string // encoded Fingerprint: the publication's tables and catalog rows
	// Patterns is the result of tenant.Selector.Encode. A table that matches a pattern and is not in Fingerprint
	// appeared after this position.
	Patterns string
	Validation
	InUse    string // encoded TableOIDs of the renamed tables that have received inserts since the rename
	LSN      pglogrepl.LSN
	Snapshot *snapshot.Cursor // rows to read before the WAL, or nil

	// MessagePrefix selects the logical messages that are delivered up to here.
	MessagePrefix string

	// UpdatedTable names a table in which a transaction has updated its own row, unseen by the stream; see package hidden.
	UpdatedTable string
}

// Validation records the last check of the outbox tables against the catalog. The server omits unlogged and unpublished
// rows without any sign in the stream, so only the catalog reveals such a gap.
type Validation struct {
	OIDs      string        // encoded TableOIDs
	DDL       string        // IDs of the DDL traces that are accounted for, joined by dots
	Validated pglogrepl.LSN // the end of the WAL at the time of the check
	Attached  string        // the attached partitions whose rows are accounted for; see catalog.EncodeAttachments
}

// AccountedTraces returns the IDs in v.DDL as a set; see catalog.DDLTrace.
func (v Validation) AccountedTraces() map[string]bool {
	accounted := map[string]bool{}
	for id := range strings.SplitSeq(v.DDL, ".") {
		accounted[id] = true
	}
	return accounted
}

const (
	streamVersion   = "pg1"
	snapshotVersion = "pg2"
	tenantsVersion  = "pg4"
)

// Prefix returns the encoded position up to and including "&lsn=". A stream appends each batch's LSN to it.
func (p Position) Prefix() string {
	escape := url.QueryEscape

	tables := p.field("marks", p.Fingerprint)
	if p.Patterns != "" {
		tables += p.field("patterns", p.Patterns)
	}
	if p.Validation != (Validation{}) {
		tables += p.field("oids", p.OIDs) + p.field("ddl", p.DDL) + "&validated=" + p.Validated.String()
	}
	if p.Attached != "" {
		tables += "&attached=" + escape(p.Attached)
	}
	if p.InUse != "" {
		tables += "&inuse=" + escape(p.InUse)
	}
	if p.MessagePrefix != "" {
		tables += "&messages=" + escape(p.MessagePrefix)
	}
	if p.UpdatedTable != "" {
		tables += "&updated=" + escape(p.UpdatedTable)
	}

	return fmt.Sprintf("%s?system=%s&timeline=%d&database=%s&slot=%s&publication=%d%s&lsn=",
		p.version(), escape(p.System), p.Timeline, escape(p.Database), escape(p.Slot), p.Publication, tables)
}

// version returns the oldest version of the format that can hold p.
func (p Position) version() string {
	switch {
	case p.Patterns != "":
		return tenantsVersion
	case p.Snapshot != nil:
		return snapshotVersion
	}
	return streamVersion
}

// field encodes "&name=value" for a value that may be long. It is compressed if the position has tenants.
func (p Position) field(name, value string) string {
	return packed.Field(name, value, p.Patterns != "")
}

// Encode returns the stored form.
func (p Position) Encode() source.Position {
	text := p.Prefix() + p.LSN.String()
	if p.Snapshot != nil {
		text += p.field("snapshot", p.Snapshot.Text())
	}
	return source.Position(text)
}

// Parse decodes and validates a stored position.
func Parse(pos source.Position) (Position, error) {
	p, err := parse(string(pos))
	if err != nil {
		return Position{}, fmt.Errorf("parse position: %w", err)
	}
	return p, nil
}

func parse(text string) (Position, error) {
	version, fields, err := splitFields(text)
	if err != nil {
		return Position{}, err
	}

	timeline, err := strconv.ParseInt(fields.Get("timeline"), 10, 32)
	if err != nil {
		return Position{}, fmt.Errorf("timeline: %w", err)
	}
	publication, err := strconv.ParseUint(fields.Get("publication"), 10, 32)
	if err != nil {
		return Position{}, fmt.Errorf("publication: %w", err)
	}
	p := Position{
		System:        fields.Get("system"),
		Timeline:      int32(timeline),
		Database:      fields.Get("database"),
		Slot:          fields.Get("slot"),
		Publication:   uint32(publication),
		Fingerprint:   fields.Get("marks"),
		Validation:    Validation{OIDs: fields.Get("oids"), DDL: fields.Get("ddl"), Attached: fields.Get("attached")},
		InUse:         fields.Get("inuse"),
		MessagePrefix: fields.Get("messages"),
		UpdatedTable:  fields.Get("updated"),
	}
	if version == tenantsVersion {
		p.Patterns = fields.Get("patterns")
	}

	// These fields stay encoded. Checking them now lets their accessors do without an error.
	if _, err := parseFingerprint(p.Fingerprint); err != nil {
		return Position{}, err
	}
	if _, err := parseOIDs(p.OIDs + "," + p.InUse); err != nil {
		return Position{}, err
	}

	if fields.Has("validated") {
		p.Validated, err = pglogrepl.ParseLSN(fields.Get("validated"))
		if err != nil {
			return Position{}, err
		}
	}
	p.LSN, err = pglogrepl.ParseLSN(fields.Get("lsn"))
	if err != nil {
		return Position{}, fmt.Errorf("lsn: %w", err)
	}

	if version == snapshotVersion || (version == tenantsVersion && fields.Has("snapshot")) {
		p.Snapshot, err = snapshot.ParseCursor(fields.Get("snapshot"))
		if err != nil {
			return Position{}, err
		}
	}

	if p.System == "" || p.Database == "" || p.Slot == "" || p.LSN == 0 {
		return Position{}, errors.New("a field is missing")
	}
	return p, nil
}

// splitFields returns the version of a stored position and its fields, unescaped and decompressed.
func splitFields(text string) (version string, fields url.Values, err error) {
	version, query, hasFields := strings.Cut(text, "?")
	known := version == streamVersion || version == snapshotVersion || version == tenantsVersion
	if !hasFields || !known {
		return "", nil, fmt.Errorf("%q is not a PostgreSQL position of a known version", version)
	}
	fields, err = url.ParseQuery(query)
	if err != nil {
		return "", nil, err
	}
	if version == tenantsVersion {
		if err := packed.Expand(fields); err != nil {
			return "", nil, err
		}
	}
	return version, fields, nil
}

// LSNOf returns the LSN of a position. It does not decode the tenants, because a stream asks for it at every save.
func LSNOf(pos source.Position) (pglogrepl.LSN, error) {
	if strings.HasPrefix(string(pos), tenantsVersion+"?") {
		_, rest, _ := strings.Cut(string(pos), "&lsn=")
		lsn, _, _ := strings.Cut(rest, "&")
		return pglogrepl.ParseLSN(lsn)
	}
	p, err := Parse(pos)
	return p.LSN, err
}

// AtOrAfter reports whether a and b are valid and a's LSN is at or after b's.
func AtOrAfter(a, b source.Position) bool {
	lsnA, errA := LSNOf(a)
	lsnB, errB := LSNOf(b)
	return errA == nil && errB == nil && lsnA >= lsnB
}

// PublicationFingerprint decodes p.Fingerprint, which Parse has validated.
func (p Position) PublicationFingerprint() Fingerprint {
	fingerprint, _ := parseFingerprint(p.Fingerprint)
	return fingerprint
}

// FollowedOIDs decodes p.OIDs, which Parse has validated.
func (p Position) FollowedOIDs() TableOIDs {
	oids, _ := parseOIDs(p.OIDs)
	return oids
}

// InUseOIDs decodes p.InUse, which Parse has validated.
func (p Position) InUseOIDs() TableOIDs {
	oids, _ := parseOIDs(p.InUse)
	return oids
}

// WithSnapshot returns p with another cursor, which may be nil.
func (p Position) WithSnapshot(c *snapshot.Cursor) Position {
	p.Snapshot = c
	return p
}

// Tables returns the tables that p covers. If it lists none, those are the configured ones.
func (p Position) Tables(configured []pgsql.Table) []pgsql.Table {
	fingerprint := p.PublicationFingerprint()
	if !fingerprint.IsRecorded() {
		return configured
	}
	return slices.SortedFunc(maps.Keys(fingerprint.Tables), pgsql.Compare)
}

// Restrict returns p without the tables that are no longer configured, and says how the configuration differs from p.
// If p covers a and b, and b and c are configured, then the result covers only b, added is c, and removed is a.
func (p Position) Restrict(configured []pgsql.Table) (_ Position, added, removed []pgsql.Table) {
	fingerprint := p.PublicationFingerprint()
	if !fingerprint.IsRecorded() {
		return p, nil, nil
	}
	covered := p.Tables(configured)
	added = pgsql.Except(configured, covered)
	removed = pgsql.Except(covered, configured)

	for _, t := range removed {
		delete(fingerprint.Tables, t)
	}
	p.Fingerprint = fingerprint.String()

	oids := p.FollowedOIDs()
	maps.DeleteFunc(oids, func(_ uint32, t pgsql.Table) bool { return slices.Contains(removed, t) })
	p.OIDs = oids.String()
	return p, added, removed
}

// Rename records that the table with the given OID, which p covers as from, is now configured as to.
// It modifies the snapshot cursor in place.
func (p *Position) Rename(oid uint32, from, to pgsql.Table) {
	fingerprint := p.PublicationFingerprint()
	fingerprint.Tables[to] = fingerprint.Tables[from]
	delete(fingerprint.Tables, from)
	p.Fingerprint = fingerprint.String()

	oids := p.FollowedOIDs()
	oids[oid] = to
	// After outbox is renamed to outbox_old and a new outbox is created, the stream follows both OIDs as outbox. So
	// from may have further OIDs, and they all get the new name.
	for other, name := range oids {
		if name == from {
			oids[other] = to
		}
	}
	p.OIDs = oids.String()

	if p.Snapshot == nil {
		return
	}
	for i := range p.Snapshot.Tables {
		if t := &p.Snapshot.Tables[i]; t.Schema == from.Schema && t.Name == from.Name {
			t.Schema, t.Name = to.Schema, to.Name
		}
	}
}

// Including returns a position at p's LSN that covers the tables of both p and other. It is for tables that have
// started separately, and are to be read by one stream from now on.
//
// Attached and InUse are not merged: the result has those of other. A caller that needs p's copies them to other first.
func (p Position) Including(other Position) Position {
	fingerprint := p.PublicationFingerprint()
	maps.Copy(fingerprint.Tables, other.PublicationFingerprint().Tables)
	p.Fingerprint = fingerprint.String()

	oids := other.FollowedOIDs()
	maps.Copy(oids, p.FollowedOIDs()) // if both follow an OID, p's name for it wins

	// Together, the tables count as validated only up to the earlier of the two validations.
	p.Validation = Validation{
		OIDs:      oids.String(),
		DDL:       strings.Trim(other.DDL+"."+p.DDL, "."), // both are lists of IDs, joined by dots
		Validated: min(other.Validated, p.Validated),
		Attached:  other.Attached,
	}
	p.InUse = other.InUse
	return p
}

// WithInterrupted returns p with a record that the log may have lacked rows of some of its tables.
func (p Position) WithInterrupted(tables []pgsql.Table) Position {
	fingerprint := p.PublicationFingerprint()
	for _, t := range tables {
		fingerprint.Tables[t] = interrupted
	}
	p.Fingerprint = fingerprint.String()
	return p
}
