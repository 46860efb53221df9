package connectconfig

import (
	"regexp"
	"strconv"
	"strings"
)

// variables holds the expressions that sentinels stand for.
//
// For example, a Compose file has "${PREFIX}.$${routedByValue}". interpolate turns that into a sentinel followed by
// ".${routedByValue}". At the end, restore gives "${PREFIX}.${routedByValue}", and lists only ${PREFIX} as a variable.
type variables struct {
	expressions []string
	index       map[string]int // of each expression
}

// A sentinel is the index of an expression between two private-use characters.
const (
	sentinelStart   = '\U000F0000'
	sentinelEnd     = '\U000F0001'
	sentinelPattern = string(sentinelStart) + `\d+` + string(sentinelEnd)
)

var anySentinel = regexp.MustCompile(sentinelPattern)

// sentinelFor returns the sentinel for an expression. Equal expressions get the same one.
func (v *variables) sentinelFor(expression string) string {
	expression, _ = v.restore(expression) // so that sentinels do not nest
	if v.index == nil {
		v.index = map[string]int{}
	}
	i, known := v.index[expression]
	if !known {
		i = len(v.expressions)
		v.index[expression] = i
		v.expressions = append(v.expressions, expression)
	}
	return string(sentinelStart) + strconv.Itoa(i) + string(sentinelEnd)
}

// restore replaces the sentinels in text with their expressions, which it also returns.
func (v *variables) restore(text string) (restored string, expressions []string) {
	restored = anySentinel.ReplaceAllStringFunc(text, func(sentinel string) string {
		i, err := strconv.Atoi(strings.Trim(sentinel, string(sentinelStart)+string(sentinelEnd)))
		if err != nil || i >= len(v.expressions) {
			return sentinel
		}
		expressions = append(expressions, v.expressions[i])
		return v.expressions[i]
	})
	return restored, expressions
}

// bracedPattern matches ${…}, with another one as its default.
const bracedPattern = `\$\{(?:\$\{[^{}]*\}|[^{}])*\}`

// The variables and escaped dollar signs of each program that replaces them.
var (
	composeSyntax = regexp.MustCompile(`\$\$|\$[A-Za-z_]\w*|` + bracedPattern) // $$, $NAME, ${…}
	quarkusSyntax = regexp.MustCompile(`\$\$|\\\$|` + bracedPattern)           // $$, \$, ${…}

	kubernetesVariable = regexp.MustCompile(`\$\(\w+\)`) // $(NAME)
)

// interpolate replaces the variables in text with sentinels, and unescapes its dollar signs.
func (v *variables) interpolate(text string, syntax *regexp.Regexp) string {
	return syntax.ReplaceAllStringFunc(text, func(match string) string {
		switch {
		case match == "$$", match == `\$`:
			return "$"
		case match[1] != '{':
			return v.sentinelFor("${" + match[1:] + "}")
		}
		return v.sentinelFor(match)
	})
}
