package sqltext

import "strings"

// Operands returns the tokens of an expression that may be names of columns: all but its strings and functions.
func Operands(expression string) (names []string) {
	l := Lexer{expression}
	for l.skipSpace(); l.Rest != ""; l.skipSpace() {
		isString := l.Rest[0] == '\''
		if t := l.Next(); !isString && !strings.HasPrefix(l.Rest, "(") {
			names = append(names, t.Text)
		}
	}
	return names
}
