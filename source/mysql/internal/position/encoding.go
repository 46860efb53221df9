package position

import (
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/packed"
	"github.com/outboxd/outboxd/source/snapshot"
)

// Encode returns the position's text, which is a stored format: "my1?" (MySQL) or "maria1?" (MariaDB), followed by
// query-escaped fields in a fixed order.
//
//	my1?by=gtid&file=…&pos=…&server=…&at=…&from=…&last=…&gtids=…&tables=…
//	my1?by=file&file=…&pos=…&uuid=…&born=…&held=…&heldpos=…&tables=…&renamed=…
//	maria2?by=gtid&file=…&pos=…&gtids=…&tables=…&snapshot=…
//
// Some names differ from those in Position: at is LastCommit in Unix microseconds, from is LastOffset, born is
// FileCreated, held and heldpos are XAFile and XAOffset, and xa is UnrelatedXA. A reader ignores the fields that it
// does not know.
//
// The digit is the version, and a reader rejects an unknown one. Version 2 adds a snapshot's cursor. A reader
// must not ignore that, because it would skip the remaining rows. Version 4 adds the patterns of OUTBOXD_TABLES, and
// may have a cursor too. Its long fields are compressed by package packed.
func (p Position) Encode() source.Position {
	mode := "file"
	if p.ByGTID {
		mode = "gtid"
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%s?by=%s&file=%s&pos=%d", p.version(), mode, url.QueryEscape(p.File), p.Offset)
	optional := func(name, value string) {
		if value != "" {
			b.WriteString("&" + name + "=" + url.QueryEscape(value))
		}
	}
	list := func(name, value string) { // like optional, for a value that version 4 may compress
		if value != "" {
			b.WriteString(packed.Field(name, value, p.Patterns != ""))
		}
	}

	optional("uuid", p.ServerUUID)
	optional("server", p.Server)
	if !p.LastCommit.IsZero() {
		b.WriteString("&at=" + strconv.FormatInt(p.LastCommit.UnixMicro(), 10))
	}
	if p.LastOffset > 0 {
		b.WriteString("&from=" + strconv.FormatUint(p.LastOffset, 10))
	}
	if p.FileCreated > 0 {
		fmt.Fprintf(&b, "&born=%d", p.FileCreated)
	}
	if p.XAFile != "" {
		fmt.Fprintf(&b, "&held=%s&heldpos=%d", url.QueryEscape(p.XAFile), p.XAOffset)
	}
	optional("xa", p.UnrelatedXA)
	if p.Filtered {
		b.WriteString("&filtered=1")
	}
	b.WriteString(p.Galera.encode())
	optional("last", p.LastGTID)
	optional("gtids", p.GTIDs)
	list("tables", p.Tables)
	list("patterns", p.Patterns)
	list("fresh", p.Fresh)
	list("waiting", p.Waiting)
	optional("renamed", p.Renamed)
	list("counters", p.Counters)
	if p.Columns != "" { // it needs no escaping
		b.WriteString("&columns=")
		b.WriteString(p.Columns)
	}
	if p.Snapshot != nil {
		list("snapshot", p.Snapshot.Text())
	}
	return source.Position(b.String())
}

// version returns the text before the question mark. It is the lowest version that can hold p.
func (p Position) version() string {
	version := "1"
	if p.Snapshot != nil {
		version = "2"
	}
	if p.Patterns != "" {
		version = "4"
	}
	if p.MariaDB {
		return "maria" + version
	}
	return "my" + version
}

// Parse decodes the result of Encode.
func Parse(pos source.Position) (Position, error) {
	p, err := parse(string(pos))
	if err != nil {
		return Position{}, fmt.Errorf("parse position: %w", err)
	}
	return p, nil
}

func parse(text string) (p Position, err error) {
	version, query, hasQuery := strings.Cut(text, "?")
	fields, err := url.ParseQuery(query)
	if err != nil {
		return p, err
	}
	if err := p.parseVersioned(version, fields); err != nil {
		return p, err
	}
	// The version must be the one that Encode would write for these fields, which rules out every unknown one.
	if !hasQuery || version != p.version() {
		return p, fmt.Errorf("%q is not a MySQL or MariaDB position of a known version", version)
	}

	p.File = fields.Get("file")
	p.ServerUUID = fields.Get("uuid")
	p.Server = fields.Get("server")
	p.GTIDs = fields.Get("gtids")
	p.LastGTID = fields.Get("last")
	p.XAFile = fields.Get("held")
	p.UnrelatedXA = fields.Get("xa")
	p.Filtered = fields.Has("filtered")
	p.Tables = fields.Get("tables")
	p.Counters = fields.Get("counters")
	p.Columns = fields.Get("columns")
	if url.QueryEscape(p.Columns) != p.Columns { // Encode does not escape it
		return p, errors.New("columns: malformed text")
	}
	p.Renamed = fields.Get("renamed")
	if p.Renamed != EncodeAliases(p.Aliases()) { // Aliases parses p.Renamed, and a valid list survives the round trip
		return p, fmt.Errorf("renamed: malformed list %q", p.Renamed)
	}
	if err := p.parseNumbers(fields); err != nil {
		return p, err
	}
	p.Galera, err = parseGalera(fields)
	if err != nil {
		return p, err
	}

	mode := fields.Get("by")
	if mode != "gtid" && mode != "file" {
		return p, errors.New("by: neither gtid nor file")
	}
	p.ByGTID = mode == "gtid"
	return p, p.checkResumable()
}

// parseVersioned sets the fields that determine the version. It expands compressed fields in place.
func (p *Position) parseVersioned(version string, fields url.Values) (err error) {
	p.MariaDB = strings.HasPrefix(version, "maria")
	if strings.HasSuffix(version, "4") {
		if err := packed.Expand(fields); err != nil {
			return err
		}
		p.Patterns = fields.Get("patterns")
		p.Fresh = fields.Get("fresh")
		p.Waiting = fields.Get("waiting")
	}

	// Version 2 must have a cursor, and version 4 may.
	if strings.HasSuffix(version, "2") || (p.Patterns != "" && fields.Has("snapshot")) {
		p.Snapshot, err = snapshot.ParseCursor(fields.Get("snapshot"))
	}
	return err
}

// parseNumbers sets the offsets and times. p.XAFile must be set already.
func (p *Position) parseNumbers(fields url.Values) (err error) {
	p.Offset, err = requiredNumber(fields, "pos", 64)
	if err != nil {
		return err
	}
	p.LastOffset, err = optionalNumber(fields, "from", 64)
	if err != nil {
		return err
	}
	fileCreated, err := optionalNumber(fields, "born", 32)
	if err != nil {
		return err
	}
	p.FileCreated = uint32(fileCreated)

	if p.XAFile != "" {
		p.XAOffset, err = requiredNumber(fields, "heldpos", 64)
		if err != nil {
			return err
		}
	}
	if at := fields.Get("at"); at != "" {
		micros, err := strconv.ParseInt(at, 10, 64)
		if err != nil {
			return fmt.Errorf("at: %w", err)
		}
		p.LastCommit = time.UnixMicro(micros).UTC()
	}
	return nil
}

// requiredNumber parses a field as an unsigned integer that fits in the given number of bits.
func requiredNumber(fields url.Values, name string, bits int) (uint64, error) {
	n, err := strconv.ParseUint(fields.Get(name), 10, bits)
	if err != nil {
		return 0, fmt.Errorf("%s: %w", name, err)
	}
	return n, nil
}

// optionalNumber returns 0 for a missing field.
func optionalNumber(fields url.Values, name string, bits int) (uint64, error) {
	if fields.Get(name) == "" {
		return 0, nil
	}
	return requiredNumber(fields, name, bits)
}

// checkResumable checks that a parsed position has the fields that its mode needs, and that its GTIDs are well-formed.
func (p Position) checkResumable() error {
	locatesFile := p.File != "" && (p.MariaDB || p.ServerUUID != "")
	if !p.ByGTID && !locatesFile {
		return errors.New("a field is missing")
	}
	if _, err := p.GTIDSet(); err != nil {
		return fmt.Errorf("gtids: %w", err)
	}
	last := Position{MariaDB: p.MariaDB, GTIDs: p.LastGTID}
	if _, err := last.GTIDSet(); err != nil {
		return fmt.Errorf("last: %w", err)
	}
	return nil
}
