package transform

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// Route derives the topic as Debezium does, by applying a regular expression and a replacement to a column's value. The
// zero value disables it.
//
// With the Regex (.*)Aggregate and the Replacement events.$1, the value OrderAggregate gives the topic events.Order.
type Route struct {
	By          string // a field, or {table} for the table's name; "": the aggregate type column
	Regex       string // RE2 syntax; "": (?<routedByValue>.*)
	Replacement string // with Java's $1 and ${name}; "": outbox.event.${routedByValue}
}

const (
	routeByTable       = "{table}"
	defaultRegex       = "(?<routedByValue>.*)"
	defaultReplacement = "outbox.event.${routedByValue}"
)

// A rewriter is a compiled Route. It mimics Java's matches followed by replaceFirst: a value that does not match in
// full is left unchanged.
type rewriter struct {
	by          string         // Route.By
	anchored    *regexp.Regexp // the pattern, anchored at both ends
	first       *regexp.Regexp // the pattern as written, which finds the text to replace
	replacement []replacement
	text        string // the replacement as written, for messages
}

// A replacement is one part of Route.Replacement: a literal or a group reference.
type replacement struct {
	literal string
	group   int // -1: literal
}

func compileRoute(r Route) (*rewriter, error) {
	regex := cmp.Or(r.Regex, defaultRegex)
	replaceWith := cmp.Or(r.Replacement, defaultReplacement)
	if what := javaOnlySyntax(regex); what != "" {
		return nil, fmt.Errorf("the pattern %q has %s, which RE2 does not support or interprets differently", regex, what)
	}

	first, err := regexp.Compile(regex)
	if err != nil {
		return nil, fmt.Errorf("the pattern %q: %s", regex, regexpProblem(err))
	}
	anchored, err := regexp.Compile(`\A(?:` + regex + `)\z`)
	if err != nil {
		return nil, fmt.Errorf("the pattern %q: %s", regex, regexpProblem(err))
	}

	w := &rewriter{by: r.By, anchored: anchored, first: first, text: replaceWith}
	w.replacement, err = parseReplacement(replaceWith, first)
	if err != nil {
		return nil, fmt.Errorf("the replacement %q %w", replaceWith, err)
	}
	return w, nil
}

// parseReplacement parses s as Java's Matcher does: $ followed by the longest valid group number, ${name}, and \ to
// escape a character.
func parseReplacement(s string, pattern *regexp.Regexp) ([]replacement, error) {
	var parts []replacement
	var literal strings.Builder
	endLiteral := func() {
		if literal.Len() > 0 {
			parts = append(parts, replacement{literal: literal.String(), group: -1})
			literal.Reset()
		}
	}

	for i := 0; i < len(s); i++ {
		switch {
		case s[i] == '\\' && i+1 == len(s):
			return nil, errors.New(`ends with a \`)
		case s[i] == '\\':
			i++
			literal.WriteByte(s[i])
		case s[i] != '$':
			literal.WriteByte(s[i])
		case strings.HasPrefix(s[i:], "${"):
			name, _, closed := strings.Cut(s[i+2:], "}")
			group := pattern.SubexpIndex(name)
			if !closed || group < 0 {
				return nil, fmt.Errorf("refers to a group %q that the pattern does not have", name)
			}
			endLiteral()
			parts = append(parts, replacement{group: group})
			i += len(name) + 2 // the name and its braces
		default:
			group, digits := groupNumber(s[i+1:], pattern.NumSubexp())
			if digits == 0 {
				return nil, errors.New("has a $ that is not followed by a valid group")
			}
			endLiteral()
			parts = append(parts, replacement{group: group})
			i += digits
		}
	}
	endLiteral()
	return parts, nil
}

// groupNumber parses the longest prefix of s that is a valid group number, and returns it and its length.
// In a pattern with three groups, $12 is group 1 followed by a literal 2.
func groupNumber(s string, groups int) (group, digits int) {
	for digits < len(s) && isDigit(s[digits]) {
		longer := 10*group + int(s[digits]-'0')
		if longer > groups {
			break
		}
		group = longer
		digits++
	}
	return group, digits
}

func (w *rewriter) topic(value string) string {
	if !w.anchored.MatchString(value) {
		return value
	}
	// Group n is value[bounds[2*n]:bounds[2*n+1]]. Group 0 is the match, which may be shorter than value: the first
	// match of a|ab in ab is a.
	bounds := w.first.FindStringSubmatchIndex(value)
	if bounds == nil {
		return value
	}

	var b strings.Builder
	b.WriteString(value[:bounds[0]])
	for _, part := range w.replacement {
		if part.group < 0 {
			b.WriteString(part.literal)
			continue
		}
		if start := bounds[2*part.group]; start >= 0 { // otherwise the group took no part in the match
			b.WriteString(value[start:bounds[2*part.group+1]])
		}
	}
	b.WriteString(value[bounds[1]:])
	return b.String()
}

// javaOnlySyntax describes the first construct in regex that RE2 lacks or interprets differently from Java, or returns
// "". A pattern is often copied from a Debezium connector. RE2 would refuse such a construct or, worse, accept it with
// another meaning and so send events to other topics.
func javaOnlySyntax(regex string) string {
	inClass := false // between [ and ]
	for i := 0; i < len(regex); i++ {
		rest := regex[i:]
		switch {
		case strings.HasPrefix(rest, `\Q`): // everything up to \E is literal
			end := strings.Index(rest, `\E`)
			if end < 0 {
				return ""
			}
			i += end + 1
		case rest[0] == '\\' && len(rest) > 1:
			if found := javaOnlyEscape(rest[1]); found != "" {
				return found
			}
			i++
		case inClass:
			switch {
			case strings.HasPrefix(rest, "&&"):
				return "an intersection of classes (&&)"
			case rest[0] == '[':
				return "a class within a class ([)"
			case rest[0] == ']':
				inClass = false
			}
		case rest[0] == '[':
			inClass = true
			if strings.HasPrefix(rest[1:], "^") { // a negated class
				i++
			}
			if strings.HasPrefix(regex[i+1:], "]") { // a literal in RE2; an error or a literal in Java
				return "a ] at the start of a class"
			}
		default:
			if found := javaOnlyGroup(rest); found != "" {
				return found
			}
			if startsPossessive(rest) {
				return fmt.Sprintf("a possessive quantifier (%s)", rest[:2])
			}
		}
	}
	return ""
}

// startsPossessive reports whether rest begins with the end of a quantifier and a +, as in a*+ or a{2}+.
func startsPossessive(rest string) bool {
	endsQuantifier := strings.IndexByte("*+?}", rest[0]) >= 0
	return endsQuantifier && strings.HasPrefix(rest[1:], "+")
}

// javaOnlyEscape is javaOnlySyntax for a backslash followed by c.
func javaOnlyEscape(c byte) string {
	switch {
	case c >= '1' && c <= '9':
		return fmt.Sprintf(`a back reference (\%c)`, c)
	case strings.IndexByte("GZXRNhHVvkecu", c) >= 0: // RE2 lacks these, except \v, which is one character there
		return fmt.Sprintf(`the escape \%c`, c)
	}
	return ""
}

// javaOnlyGroup is javaOnlySyntax for a group that begins at the start of rest.
func javaOnlyGroup(rest string) string {
	groups := []struct{ opening, what string }{
		{"(?=", "a look-ahead"},
		{"(?!", "a look-ahead"},
		{"(?<=", "a look-behind"},
		{"(?<!", "a look-behind"},
		{"(?>", "an atomic group"},
	}
	for _, group := range groups {
		if strings.HasPrefix(rest, group.opening) {
			return fmt.Sprintf("%s (%s…)", group.what, group.opening)
		}
	}

	// U means Unicode classes in Java, but ungreedy in RE2. RE2 lacks the others.
	if flags := leadingFlags(rest); strings.ContainsAny(flags, "Uudxc") {
		return fmt.Sprintf("the flags (?%s)", flags)
	}
	return ""
}

// leadingFlags returns the flags if rest begins with (?flags) or (?flags:, and otherwise "".
func leadingFlags(rest string) string {
	flags, ok := strings.CutPrefix(rest, "(?")
	if !ok {
		return ""
	}
	for i := range len(flags) {
		c := flags[i]
		if c == ')' || c == ':' {
			return flags[:i]
		}
		if !isLetter(c) && c != '-' {
			break
		}
	}
	return ""
}
