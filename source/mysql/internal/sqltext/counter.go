package sqltext

import "strconv"

// SetsCounter returns the value of a DDL statement's table option AUTO_INCREMENT, or 0 if it has none.
func SetsCounter(text string) uint64 {
	l := Lexer{Rest: text}
	for l.skipPast("AUTO_INCREMENT") { // a column's attribute has the same keyword, but no number
		l.accept("=")
		if n, err := strconv.ParseUint(l.peek().Text, 10, 64); err == nil {
			return n
		}
	}
	return 0
}

// Truncates reports whether a DDL statement truncates a table or some of its partitions.
func Truncates(text string) bool {
	l := Lexer{Rest: text}
	return l.skipPast("TRUNCATE")
}

// Empties reports whether a DDL statement truncates a whole table.
func Empties(text string) bool {
	l := Lexer{Rest: text}
	return l.skipPast("TRUNCATE") && !l.peek().Is("PARTITION")
}
