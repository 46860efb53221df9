package connectconfig

import (
	"regexp"
	"strconv"
	"strings"
)

// variables holds the expressions whose values are not in the file. While a file is
// read, each is replaced by a mark that passes through the quoting of nested forms and
// cannot be confused with literal text such as ${routedByValue}.
type variables struct {
	expressions []string
	index       map[string]int // of each expression
}

// A mark is the index of an expression between two private-use characters.
const (
	markStart   = '\U000F0000'
	markEnd     = '\U000F0001'
	markPattern = string(markStart) + `\d+` + string(markEnd)
)

var anyMark = regexp.MustCompile(markPattern)

func (v *variables) mark(expression string) string {
	expression, _ = v.restore(expression)
	if v.index == nil {
		v.index = map[string]int{}
	}
	i, known := v.index[expression]
	if !known {
		i = len(v.expressions)
		v.index[expression] = i
		v.expressions = append(v.expressions, expression)
	}
	return string(markStart) + strconv.Itoa(i) + string(markEnd)
}

// restore replaces the marks in text with their expressions, which it also returns.
func (v *variables) restore(text string) (restored string, expressions []string) {
	restored = anyMark.ReplaceAllStringFunc(text, func(mark string) string {
		i, err := strconv.Atoi(strings.Trim(mark, string(markStart)+string(markEnd)))
		if err != nil || i >= len(v.expressions) {
			return mark
		}
		expressions = append(expressions, v.expressions[i])
		return v.expressions[i]
	})
	return restored, expressions
}

// bracedPattern matches ${…}, with another one as its default.
const bracedPattern = `\$\{(?:\$\{[^{}]*\}|[^{}])*\}`

var (
	composeSyntax = regexp.MustCompile(`\$\$|\$[A-Za-z_]\w*|` + bracedPattern)
	quarkusSyntax = regexp.MustCompile(`\$\$|\\\$|` + bracedPattern)

	kubernetesVariable = regexp.MustCompile(`\$\(\w+\)`)
)

// interpolate marks the variables in text and unescapes its dollar signs.
func (v *variables) interpolate(text string, syntax *regexp.Regexp) string {
	return syntax.ReplaceAllStringFunc(text, func(match string) string {
		switch {
		case match == "$$", match == `\$`:
			return "$"
		case match[1] != '{':
			return v.mark("${" + match[1:] + "}")
		}
		return v.mark(match)
	})
}
