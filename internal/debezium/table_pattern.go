package debezium

import (
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"
)

// maxExpansion limits the number of names that a pattern may stand for.
const maxExpansion = 64

// plainTable matches a literal schema.table name, as opposed to a pattern.
var plainTable = regexp.MustCompile(`^[\pL\pN_$-]+\.[\pL\pN_$-]*[\pL\pN_-]$`)

// expandTablePattern returns the schema.table names that an entry of the table list
// matches. It returns false if they cannot be known without querying the database.
func (i *Import) expandTablePattern(pattern string) ([]string, bool) {
	if plainTable.MatchString(pattern) {
		return []string{pattern}, true
	}
	pattern = strings.TrimPrefix(strings.TrimPrefix(pattern, "(?i)"), "^") // Debezium ignores case anyway
	if name, anySchema := strings.CutPrefix(pattern, `.*\.`); anySchema {
		schemas := strings.NewReplacer(",", "|", " ", "").Replace(i.peek(i.schemaFilter("include")))
		pattern = `(?:` + schemas + `)\.` + name
	}
	re, err := syntax.Parse(pattern, syntax.Perl)
	if err != nil {
		return nil, false
	}
	names := enumerate(re)
	if len(names) == 0 || slices.ContainsFunc(names, func(name string) bool { return !plainTable.MatchString(name) }) {
		return nil, false
	}
	return names, true
}

// enumerate returns the strings that re matches, or nil if there are too many. It takes
// an unescaped dot for the separator between schema and table, as its authors do.
func enumerate(re *syntax.Regexp) (all []string) {
	switch re.Op {
	case syntax.OpEmptyMatch, syntax.OpBeginText, syntax.OpEndText:
		return []string{""}
	case syntax.OpAnyCharNotNL:
		return []string{"."}
	case syntax.OpLiteral:
		if re.Flags&syntax.FoldCase != 0 { // such as [Oo]
			return []string{strings.ToLower(string(re.Rune))}
		}
		return []string{string(re.Rune)}
	case syntax.OpCapture:
		return enumerate(re.Sub[0])
	case syntax.OpCharClass:
		for bounds := range slices.Chunk(re.Rune, 2) {
			for r := bounds[0]; r <= bounds[1] && len(all) <= maxExpansion; r++ {
				all = append(all, string(r))
			}
		}
	case syntax.OpAlternate, syntax.OpQuest:
		if re.Op == syntax.OpQuest {
			all = []string{""}
		}
		for _, sub := range re.Sub {
			some := enumerate(sub)
			if some == nil {
				return nil
			}
			all = append(all, some...)
		}
	case syntax.OpConcat:
		all = []string{""}
		for _, sub := range re.Sub {
			all = concatenations(all, enumerate(sub))
		}
	}
	if len(all) > maxExpansion {
		return nil
	}
	return all
}

func concatenations(heads, tails []string) (all []string) {
	if len(heads)*len(tails) > maxExpansion {
		return nil
	}
	for _, head := range heads {
		for _, tail := range tails {
			all = append(all, head+tail)
		}
	}
	return all
}
