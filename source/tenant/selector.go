// Package tenant matches tables against the patterns of OUTBOXD_TABLES, and connects the engine to a source that
// follows such tables. A tenant is a table that a pattern matches and that is not listed by name. See
// docs/development/adr/0026-tenants.md.
package tenant

import (
	"cmp"
	"net/url"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/source"
)

// Limit is the number of tenants whose checkpoint fits in a Kafka record of the default size.
const Limit = 1200

// Selector decides which tables are tenants. It is immutable. A nil *Selector has no patterns.
type Selector struct {
	patterns []source.TableName
	named    []source.TableName // the tables that are listed by name, and so are not tenants
	folds    bool               // case is ignored
}

// Select splits the entries of OUTBOXD_TABLES. It returns those that name one table, and a Selector for those that are
// patterns. The Selector is nil if there is no pattern.
func Select[T ~source.TableName](configured []T) (named []T, _ *Selector) {
	s := &Selector{}
	for _, t := range configured {
		if IsPattern(source.TableName(t)) {
			s.patterns = append(s.patterns, source.TableName(t))
		} else {
			named = append(named, t)
			s.named = append(s.named, source.TableName(t))
		}
	}
	if s.patterns == nil {
		return named, nil
	}
	return named, s
}

// IgnoringCase returns a Selector that ignores case if folds is set.
func (s *Selector) IgnoringCase(folds bool) *Selector {
	if s == nil || !folds {
		return s
	}
	return &Selector{patterns: s.patterns, named: s.named, folds: true}
}

func (s *Selector) fold(n source.TableName) source.TableName {
	if s.folds {
		return source.TableName{strings.ToLower(n.Schema), strings.ToLower(n.Name)}
	}
	return n
}

// Has reports whether a table is a tenant.
func (s *Selector) Has(table source.TableName) bool {
	if s == nil {
		return false
	}
	matches := func(configured source.TableName) bool { return Matches(s.fold(configured), s.fold(table)) }
	return slices.ContainsFunc(s.patterns, matches) && !slices.ContainsFunc(s.named, matches)
}

// HasSchema reports whether a schema can hold tenants.
func (s *Selector) HasSchema(schema string) bool {
	return s != nil && slices.ContainsFunc(s.patterns, func(p source.TableName) bool { return glob(s.fold(p).Schema, schema) })
}

// Like returns the patterns for SQL's LIKE … ESCAPE '!'. They select every tenant, and possibly other tables.
func (s *Selector) Like() (patterns []source.TableName) {
	like := strings.NewReplacer(Wildcard, "%", "%", "!%", "_", "!_", "!", "!!")
	for _, p := range s.patterns {
		p.Schema = cmp.Or(p.Schema, Wildcard)
		patterns = append(patterns, s.fold(source.TableName{like.Replace(p.Schema), like.Replace(p.Name)}))
	}
	return patterns
}

// Unmatched returns the patterns that match none of the tables, as they are written.
func Unmatched[T ~source.TableName](s *Selector, tables []T) (patterns []string) {
	for _, p := range s.patterns {
		if !slices.ContainsFunc(tables, func(t T) bool { return Matches(s.fold(p), s.fold(source.TableName(t))) }) {
			patterns = append(patterns, Format(p))
		}
	}
	return patterns
}

// Encode returns the patterns as a position stores them, or "" if there are none.
func (s *Selector) Encode() string {
	if s == nil {
		return ""
	}
	fields := make([]string, len(s.patterns))
	for i, p := range s.patterns {
		fields[i] = encodePattern(p)
	}
	return strings.Join(fields, ",")
}

// encodePattern returns schema/name, query-escaped. A Wildcard, which escapes to %00, is written as *. A * that is part
// of the name itself remains %2A.
func encodePattern(p source.TableName) string {
	return strings.ReplaceAll(url.QueryEscape(p.Schema)+"/"+url.QueryEscape(p.Name), "%00", "*")
}

// FormatPatterns returns the patterns in a result of Encode, as they are written.
func FormatPatterns(encoded string) (patterns []string) {
	for field := range strings.FieldsFuncSeq(encoded, func(r rune) bool { return r == ',' }) {
		schema, name, _ := strings.Cut(field, "/")
		schema, _ = url.QueryUnescape(schema)
		name, _ = url.QueryUnescape(name)
		patterns = append(patterns, Format(source.TableName{schema, name}))
	}
	return patterns
}

// Within returns a Selector with only those patterns that are also in a result of Encode.
func (s *Selector) Within(encoded string) *Selector {
	if s == nil {
		return nil
	}
	fields := strings.Split(encoded, ",")
	var kept []source.TableName
	for _, p := range s.patterns {
		if slices.Contains(fields, encodePattern(p)) {
			kept = append(kept, p)
		}
	}
	if len(kept) == 0 {
		return nil
	}
	return &Selector{patterns: kept, named: s.named, folds: s.folds}
}
