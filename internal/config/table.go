package config

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/tenant"
)

// Table identifies an outbox table. Schema and Name are unquoted and case-sensitive.
// If either has a tenant.Wildcard, it stands for all the tables that match.
type Table struct {
	source.TableName        // without a schema, the server resolves it
	Alias            string // [a-z0-9_]+, used in per-table variables and metric labels; may be empty
}

// VariablePrefix returns the prefix of the table's per-table variables.
func (t Table) VariablePrefix() string { return Prefix + "TABLE_" + strings.ToUpper(t.Alias) + "_" }

func (t Table) String() string { return tenant.Format(t.TableName) }

// IsPattern reports whether t has a wildcard.
func (t Table) IsPattern() bool { return tenant.IsPattern(t.TableName) }

// Matches reports whether t names or matches a table.
func (t Table) Matches(table source.TableName) bool { return tenant.Matches(t.TableName, table) }

// HasPatterns reports whether OUTBOXD_TABLES has a pattern, so that only the database can list all the tables.
func (c *Config) HasPatterns() bool { return slices.ContainsFunc(c.Tables, Table.IsPattern) }

// HasOneTable reports whether all event ids come from one table.
func (c *Config) HasOneTable() bool { return len(c.Tables) == 1 && !c.HasPatterns() }

// IsTenant reports whether a table, in the form of source.Table.String, is a tenant.
func (c *Config) IsTenant(table string) bool {
	return slices.ContainsFunc(c.Tables, func(t Table) bool { return t.IsPattern() && t.Matches(tenant.Split(table)) })
}

func (c *Config) hasSeveralTables() bool { return len(c.Tables) > 1 || c.HasPatterns() }

// WithTable returns a copy of c restricted to the table with the given alias or name, which may be a tenant's.
func (c *Config) WithTable(name string) (*Config, error) {
	for _, t := range c.Tables {
		if slices.Contains([]string{t.Alias, t.Name, t.String()}, name) {
			only := *c
			only.Tables = []Table{t}
			return &only, nil
		}
	}

	// A tenant's table is not listed itself, but matches a pattern such as tenant_*.outbox.
	table := tenant.Split(name)
	for _, t := range c.Tables {
		match := Table{Schema: cmp.Or(table.Schema, t.Schema), Name: table.Name}
		if t.IsPattern() && t.Matches(match.TableName) {
			only := *c
			only.Tables = []Table{match}
			return &only, nil
		}
	}
	return nil, fmt.Errorf("%q is not in OUTBOXD_TABLES", name)
}

// TablesWith returns the value of OUTBOXD_TABLES in which some tables are replaced by others.
func (c *Config) TablesWith(replacements map[source.TableName]source.TableName) string {
	entries := make([]string, len(c.Tables))
	for i, t := range c.Tables {
		entries[i] = tenant.Quote(cmp.Or(replacements[t.TableName], t.TableName))
		if t.Alias != "" {
			entries[i] = t.Alias + "=" + entries[i]
		}
	}
	return strings.Join(entries, ",")
}

const tablesSyntax = `[alias=][schema.]table[,…], where * matches any characters; a name with dots or, on Postgres, capitals needs two pairs of quotes, as in '"Sales"."Outbox"'`

// maxPostgresIdentifierBytes is the length at which Postgres truncates an identifier.
const maxPostgresIdentifierBytes = 63

// maxMySQLIdentifierRunes is MySQL's limit on the length of an identifier.
const maxMySQLIdentifierRunes = 64

// identifierRules describes how a database interprets identifiers.
type identifierRules struct {
	defaultSchema string // schema of an unqualified table; empty: resolved by the server
	qualify       bool   // the server does not know defaultSchema, so it is added to the table
	fold          bool   // unquoted names are lower-cased
	mysql         bool   // the limit on a name's length is MySQL's
}

func identifierRulesFor(s Source) identifierRules {
	if s.MySQL() {
		return identifierRules{defaultSchema: s.Database, mysql: true}
	}
	return identifierRules{defaultSchema: s.Schema, qualify: true, fold: true}
}

// parseTables parses the value of OUTBOXD_TABLES, such as: orders=sales.outbox, "Billing".outbox, tenant_*.outbox.
func parseTables(s string, rules identifierRules) ([]Table, error) {
	word := strings.Trim(s, " \t")
	if rules.fold {
		word = lowerASCII(word)
	}
	if word == None {
		return nil, nil
	}

	var tables []Table
	seen := map[Table]bool{}
	aliases := map[string]bool{}
	for {
		alias, afterAlias := cutAlias(s)
		if alias != "" && aliases[alias] {
			return nil, fmt.Errorf("has the alias %s twice", alias)
		}
		aliases[alias] = true

		parts, rest, err := parseTable(afterAlias, rules)
		if err != nil {
			return nil, err
		}
		table := Table{Name: parts[len(parts)-1]}
		if len(parts) == 2 {
			table.Schema = parts[0]
		}

		// With the default schema shop, outbox and shop.outbox are the same table.
		qualified := Table{Schema: cmp.Or(table.Schema, rules.defaultSchema), Name: table.Name}
		if seen[qualified] {
			return nil, fmt.Errorf("lists %s twice", table)
		}
		seen[qualified] = true

		if rules.qualify || table.IsPattern() {
			table = qualified
		}
		table.Alias = alias
		tables = append(tables, table)
		if rest == "" {
			return tables, nil
		}
		s = rest[1:] // after the comma
	}
}

var tableAlias = regexp.MustCompile(`^[ \t]*([A-Za-z0-9_]{1,40})[ \t]*=`)

// cutAlias removes a leading "alias=" and returns the alias in lower case.
func cutAlias(s string) (alias, rest string) {
	m := tableAlias.FindStringSubmatch(s)
	if m == nil {
		return "", s
	}
	return strings.ToLower(m[1]), s[len(m[0]):]
}

// parseTable parses one [schema.]table, stopping at a comma or the end of s.
func parseTable(s string, rules identifierRules) (parts []string, rest string, err error) {
	rest = s
	for {
		name, quoted, after, err := parseIdentifier(rest, rules)
		if err != nil {
			return nil, "", err
		}
		parts = append(parts, name)
		rest = strings.TrimLeft(after, " \t")
		end := rest == "" || rest[0] == ','
		switch {
		case end && !quoted && slices.Equal(parts, []string{None}):
			return nil, "", errors.New("cannot combine none with a table")
		case end:
			return parts, rest, nil
		case rest[0] == '=':
			return nil, "", errors.New("has an invalid alias: use only letters, digits and _")
		case rest[0] != '.':
			return nil, "", fmt.Errorf("has something other than a dot or a comma after %q", name)
		case len(parts) == 2:
			return nil, "", errors.New("has a name with more than two parts")
		}
		rest = rest[1:]
	}
}

// parseIdentifier parses one name. In a quoted name, a doubled quote is a literal quote.
func parseIdentifier(s string, rules identifierRules) (name string, quoted bool, rest string, err error) {
	s = strings.TrimLeft(s, " \t")
	if s == "" {
		return "", false, "", errors.New("has an empty name")
	}

	quoted = s[0] == '"' || s[0] == '`'
	if quoted {
		name, rest, err = unquote(s[1:], s[0])
		if err != nil {
			return "", false, "", err
		}
	} else {
		end := strings.IndexAny(s, ".,= \t\"`")
		if end < 0 {
			end = len(s)
		}
		name = s[:end]
		rest = s[end:]
		if rules.fold {
			name = lowerASCII(name)
		}
	}

	if err := rules.checkName(name); err != nil {
		return "", false, "", err
	}
	if !quoted { // only an unquoted * makes a pattern, so it is replaced by a byte that no name can contain
		name = strings.ReplaceAll(name, "*", tenant.Wildcard)
	}
	return name, quoted, rest, nil
}

func (rules identifierRules) checkName(name string) error {
	switch {
	case name == "":
		return errors.New("has an empty name")
	case strings.ContainsFunc(name, isControlOrInvalid):
		return errors.New("has a control character or malformed UTF-8 in a name")
	case rules.mysql && utf8.RuneCountInString(name) > maxMySQLIdentifierRunes:
		return fmt.Errorf("has a name of %d characters, the limit is %d", utf8.RuneCountInString(name), maxMySQLIdentifierRunes)
	case !rules.mysql && len(name) > maxPostgresIdentifierBytes:
		return fmt.Errorf("has a name of %d bytes, the limit is %d", len(name), maxPostgresIdentifierBytes)
	}
	return nil
}

func isControlOrInvalid(r rune) bool {
	return r < ' ' || r == 0x7f || r == utf8.RuneError
}

// lowerASCII folds only ASCII letters, as Postgres does in a multibyte encoding.
func lowerASCII(s string) string {
	return strings.Map(func(r rune) rune {
		if r >= 'A' && r <= 'Z' {
			return r + 'a' - 'A'
		}
		return r
	}, s)
}

// unquote reads a quoted name up to its closing quote q. s starts after the opening one.
func unquote(s string, q byte) (name, rest string, err error) {
	var b strings.Builder
	for i := 0; i < len(s); i++ {
		if s[i] != q {
			b.WriteByte(s[i])
			continue
		}
		if i+1 < len(s) && s[i+1] == q {
			b.WriteByte(q)
			i++
			continue
		}
		return b.String(), s[i+1:], nil
	}
	return "", "", errors.New("has an unterminated quote")
}
