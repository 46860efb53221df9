package debezium

import (
	"path"
	"regexp/syntax"
	"slices"
	"strings"
)

// maxExpansion limits the number of names that a pattern may stand for.
const maxExpansion = 64

// expand returns the globs that a regular expression stands for, or nil if it cannot be written as globs. Debezium
// selects tables with regular expressions, and outboxd with globs, in which * stands for any characters.
//
//	shop\.(orders|users)_outbox   shop.orders_outbox, shop.users_outbox
//	tenant_.*\.outbox             tenant_*.outbox
func expand(pattern string) []string {
	// "Anything but a dot" is another way to write "any name".
	simplified := strings.NewReplacer(`[^.]+`, ".*", `[^.]*`, ".*").Replace(pattern)
	re, err := syntax.Parse(simplified, syntax.Perl)
	if err != nil || strings.Contains(pattern, `\*`) { // a glob would take a literal * for a wildcard
		return nil
	}
	return enumerate(re)
}

// enumerate returns the strings that re matches, with * for any characters. It returns nil if there are too many, or if
// re has an operator that globs cannot express. It takes an unescaped dot literally, because whoever writes
// public.outbox means the separator between schema and table.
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
	case syntax.OpStar, syntax.OpPlus:
		if re.Sub[0].Op == syntax.OpAnyCharNotNL {
			return []string{"*"}
		}
	case syntax.OpCapture:
		return enumerate(re.Sub[0])
	case syntax.OpCharClass:
		for bounds := range slices.Chunk(re.Rune, 2) { // the first and last character of each range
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

// concatenations returns each head followed by each tail, or nil if there are too many.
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

// covers reports whether the regular expression pattern certainly matches everything that the glob name matches.
func covers(pattern, name string) bool {
	return slices.ContainsFunc(expand(pattern), func(glob string) bool {
		matches, _ := path.Match(glob, name)
		return matches
	})
}

// excludes reports whether the regular expression pattern certainly matches nothing that the glob name matches.
func excludes(pattern, name string) bool {
	globs := expand(pattern)
	return globs != nil && !slices.ContainsFunc(globs, func(glob string) bool { return mayOverlap(glob, name) })
}

// mayOverlap reports whether one name might match both globs. It compares only the text before the first * and after
// the last: shop_*.outbox may overlap shop_eu*, but neither crm_* nor *.inbox.
func mayOverlap(a, b string) bool {
	partsA, partsB := strings.Split(a, "*"), strings.Split(b, "*")
	endA, endB := partsA[len(partsA)-1], partsB[len(partsB)-1]
	sameStart := strings.HasPrefix(partsA[0], partsB[0]) || strings.HasPrefix(partsB[0], partsA[0])
	sameEnd := strings.HasSuffix(endA, endB) || strings.HasSuffix(endB, endA)
	return sameStart && sameEnd
}
