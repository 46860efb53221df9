package sqltext

import "strconv"

// SetsCounter returns the value of a DDL statement's table option AUTO_INCREMENT, if it has one.
func SetsCounter(text string) (value int64, ok bool) {
	l := Lexer{Rest: text}
	for l.skipPast("AUTO_INCREMENT") { // a column's attribute has the same keyword, but no number
		l.accept("=")
		if n, err := strconv.ParseInt(l.peek().Text, 10, 64); err == nil {
			return n, true
		}
	}
	return 0, false
}

// Empties reports whether a DDL statement truncates a whole table.
func Empties(text string) bool {
	l := Lexer{Rest: text}
	return l.skipPast("TRUNCATE") && !l.peek().Is("PARTITION")
}
