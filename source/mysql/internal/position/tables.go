package position

import (
	"cmp"
	"net/url"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/schema"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/tenant"
)

// NoTables is Position.Tables when all of a position's tables were removed.
const NoTables = "-"

// Tenants is the part of a position that exists only if OUTBOXD_TABLES has patterns.
type Tenants struct {
	// Patterns is a result of tenant.Selector.Encode. A table that matches one and is not in Position.Tables
	// appeared after the position.
	Patterns string

	// Fresh and Waiting are lists in the form of EncodeNames.
	Fresh   string // tenants in Position.Tables that have had no row since their creation
	Waiting string // tenants that are not in Position.Tables, and need a snapshot
}

// HasTable reports whether the position lists a table, given as by TableSet.EncodedName.
func (p Position) HasTable(name string) bool {
	return slices.Contains(strings.Split(p.Tables, ","), name)
}

// ListedNames returns the tables of p.Tables, tenants or not.
func (p Position) ListedNames() (names []sqltext.TableName) {
	for field := range strings.SplitSeq(p.Tables, ",") {
		if t := decodeName(field); t.Name != "" {
			names = append(names, t)
		}
	}
	return names
}

// ForAnyTables returns the position in a form that applies to whatever OUTBOXD_TABLES lists.
func (p Position) ForAnyTables() Position {
	p.Tables = ""
	p.UnrelatedXA = ""
	p.Tenants = Tenants{}
	return p
}

// WithTablesOf returns p extended to the tables of later, so that one stream can read the tables of both.
//
// Suppose that the table refunds is added and starts at offset 100, which is p, while orders has been read up to 150,
// which is later. The result is offset 100 with both tables. The stream goes back there, and rereads the binlog.
func (p Position) WithTablesOf(later Position) Position {
	own := splitToSet(p.Tables)
	if p.Patterns != "" {
		// The decoder does not update the state of the tenants (Fresh and Waiting) or their columns while it rereads,
		// so those must be as they are at the later position.
		p.Fresh = later.Fresh
		p.Waiting = strings.Join(namesNotIn(later.Waiting, own), ",")
		columns := schema.Parse(later.Columns)
		columns.CopyAll(schema.Parse(p.Columns))
		p.Columns = columns.Encode()
	}
	p.Tables = strings.Join(append([]string{p.Tables}, namesNotIn(later.Tables, own)...), ",")
	p.Renamed = EncodeAliases(append(p.Aliases(), later.Aliases()...))
	p.Counters = ParseCounters(p.Counters + "," + later.Counters).Encode()
	p.UnrelatedXA = "" // those transactions may have rows of the tables just added
	return p
}

// namesNotIn returns the names in a comma-separated list, except for NoTables and the excluded ones.
func namesNotIn(list string, excluded map[string]bool) []string {
	names := strings.Split(list, ",")
	return slices.DeleteFunc(names, func(name string) bool { return name == NoTables || excluded[name] })
}

func (p Position) withoutTables(remove func(name string) bool) Position {
	kept := slices.DeleteFunc(strings.Split(p.Tables, ","), remove)
	p.Tables = cmp.Or(strings.Join(kept, ","), NoTables)
	return p
}

// TableSet is a list of configured tables. It compares them with the tables that a position lists.
//
// An operator may change OUTBOXD_TABLES between two runs. The saved position says nothing about the earlier rows of an
// added table, so that table needs a start of its own. To detect such changes, a position lists the tables whose rows
// are delivered up to it. Position.Tables is one of:
//
//	shop.outbox,shop.audit   these tables; see EncodedName
//	-                        no table; see NoTables
//	(empty)                  whichever tables are configured
//
// Tenants come and go without a change of the configuration, so a position also lists its patterns.
type TableSet struct {
	Names   []sqltext.TableName // includes the tenants that the catalog shows
	Tenants *tenant.Selector
	Server  *client.Server // decides whether names are folded to lower case
}

// Selector returns the patterns of the set. They ignore case if the server does so in table names.
func (s TableSet) Selector() *tenant.Selector { return s.Tenants.IgnoringCase(s.Server.FoldsNames) }

// EncodedName returns a table's name as it appears in Position.Tables: DATABASE.TABLE, with both parts query-escaped.
//
// The name of a tenant may have to be decoded again, because neither the configuration nor the catalog need have it.
// So a dot in a tenant's database is escaped too.
func (s TableSet) EncodedName(t sqltext.TableName) string {
	t = s.Server.BinlogName(t)
	if s.Selector().Has(t) {
		return encodeName(t)
	}
	return url.QueryEscape(t.Schema) + "." + url.QueryEscape(t.Name)
}

// Encode returns the set as Position.Tables.
func (s TableSet) Encode() string {
	all := make([]string, len(s.Names))
	for i, t := range s.Names {
		all[i] = s.EncodedName(t)
	}
	return cmp.Or(strings.Join(all, ","), NoTables)
}

func (s TableSet) contains(name string) bool { return Position{Tables: s.Encode()}.HasTable(name) }

// Partition divides the configured tables into those that the position lists, and those that are new in the
// configuration:
//
//	any table that the position lists           listed, even a tenant that the catalog no longer shows
//	another named table                         unlisted
//	another tenant, of a new pattern            unlisted
//	another tenant, of the position's patterns  neither: it appeared after the position, and the stream will find it
func (s TableSet) Partition(at Position) (listed, unlisted []sqltext.TableName) {
	inPosition := splitToSet(at.Tables)
	patterns := s.Selector()
	oldPatterns := patterns.Within(at.Patterns) // those that the position has too
	for _, t := range s.Names {
		isListed := inPosition[s.EncodedName(t)]
		switch {
		case isListed && !patterns.Has(t): // the listed tenants are appended below
			listed = append(listed, t)
		case !isListed && !oldPatterns.Has(t):
			unlisted = append(unlisted, t)
		}
	}
	return append(listed, DecodeNames(at.Tables, patterns)...), unlisted
}

// Prune removes the tables and patterns that are no longer configured from a position. It also returns the encoded
// names of the removed tables. A position without a list of tables gets the configured ones.
func (s TableSet) Prune(at Position) (pruned Position, removed []string) {
	at.Tables = cmp.Or(at.Tables, s.Encode())
	configured := splitToSet(s.Encode())
	patterns := s.Selector()
	at.Patterns = patterns.Within(at.Patterns).Encode()
	if at.Patterns == "" { // without a pattern, there are no tenants to keep state for
		at.Tenants = Tenants{}
	}
	for name := range strings.SplitSeq(at.Tables, ",") {
		if name != NoTables && !configured[name] && !patterns.Has(decodeName(name)) {
			removed = append(removed, name)
		}
	}
	return at.withoutTables(func(name string) bool { return slices.Contains(removed, name) }), removed
}

// Diff returns the tables that were added to and removed from the configuration since a position was saved. The names
// are spelled as in the binlog.
func (s TableSet) Diff(at Position) (added, removed []sqltext.TableName) {
	at, names := s.Prune(at)
	for _, name := range names {
		removed = append(removed, decodeName(name))
	}
	_, added = s.Partition(at)
	for i, t := range added {
		added[i] = s.Server.BinlogName(t)
	}
	return added, removed
}

// Replaced returns the position's tables that others have replaced in the configuration. That suggests that the
// settings are another connector's. If the position lists orders and payments, the configured tables give:
//
//	orders            nothing, because this is a plain removal
//	orders, refunds   payments
//	refunds           orders and payments
func (s TableSet) Replaced(at Position) []sqltext.TableName {
	added, removed := s.Diff(at)
	kept, _ := s.Prune(at)
	keepsSome := kept.Tables != NoTables || kept.Patterns != ""
	if len(added) == 0 && keepsSome {
		return nil
	}
	return removed
}

// Without removes table t from a position.
func (s TableSet) Without(at Position, t sqltext.TableName) Position {
	return at.withoutTables(func(name string) bool { return name == s.EncodedName(t) })
}

// Including returns the position at with a new list of tables: those of the set, and the tenants in old.Tables. The set
// may lack such a tenant, because the catalog hides a table for which the user has no privilege. A tenant that was
// waiting in old goes on waiting, unless it is in the new list.
func (s TableSet) Including(at, old Position) Position {
	names := slices.Clone(s.Names)
	for _, t := range DecodeNames(old.Tables, s.Selector()) {
		if !slices.Contains(s.Names, t) {
			names = append(names, t)
		}
	}
	isIncluded := func(t sqltext.TableName) bool { return slices.Contains(names, t) }
	waiting := slices.DeleteFunc(DecodeNames(old.Waiting, s.Selector()), isIncluded)

	s.Names = names // s is a copy
	at.Tables = s.Encode()
	at.Tenants = Tenants{Patterns: s.Tenants.Encode(), Waiting: EncodeNames(waiting)}
	return at
}

// Adopt handles a table that was renamed from oldName to newName, after the configuration has been changed to list
// newName. It returns a position in which newName continues where oldName left off. Unless oldName is still configured
// too, newName also takes over its aliases.
func (s TableSet) Adopt(at Position, oldName, newName sqltext.TableName) Position {
	at.Tables += "," + s.EncodedName(newName)
	at.UnrelatedXA = "" // those transactions may have rows of newName
	if s.contains(s.EncodedName(oldName)) {
		return at
	}
	at.Renamed = EncodeAliases(inheritAliases(at.Aliases(), oldName, newName))
	return s.Without(at, oldName)
}

// encodeName returns DATABASE.TABLE, query-escaped. Dots in the database are escaped too, so the first dot separates.
func encodeName(t sqltext.TableName) string {
	return strings.ReplaceAll(url.QueryEscape(t.Schema), ".", "%2E") + "." + url.QueryEscape(t.Name)
}

// decodeName is the inverse of encodeName. It returns zero for malformed text.
func decodeName(text string) sqltext.TableName {
	schema, name, _ := strings.Cut(text, ".")
	schema, _ = url.QueryUnescape(schema)
	name, _ = url.QueryUnescape(name)
	if schema == "" || name == "" {
		return sqltext.TableName{}
	}
	return sqltext.TableName{Schema: schema, Name: name}
}

// EncodeNames returns names as a comma-separated list. They must be spelled as in the binlog.
func EncodeNames(names []sqltext.TableName) string {
	fields := make([]string, len(names))
	for i, t := range names {
		fields[i] = encodeName(t)
	}
	return strings.Join(fields, ",")
}

// DecodeNames reverses EncodeNames, but returns only the names that match the patterns in tenants.
func DecodeNames(list string, tenants *tenant.Selector) (names []sqltext.TableName) {
	for field := range strings.SplitSeq(list, ",") {
		if t := decodeName(field); t.Name != "" && tenants.Has(t) {
			names = append(names, t)
		}
	}
	return names
}

// splitToSet returns the elements of a comma-separated list.
func splitToSet(list string) map[string]bool {
	set := map[string]bool{}
	for field := range strings.SplitSeq(list, ",") {
		set[field] = true
	}
	return set
}
