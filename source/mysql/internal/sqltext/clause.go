package sqltext

import "strings"

// term is a token, or a pair of parentheses with the text between them.
type term struct {
	Token        // "(" for parentheses
	inner string // the text between them
}

// clause is the unparsed rest of the text up to a top-level comma. It lets a parser look ahead, and skip what is in
// parentheses. "a DECIMAL(10,2), b INT" has two clauses. The first has the terms a, DECIMAL and (10,2).
type clause []term

// nextClause consumes a clause and the comma after it.
func (l *Lexer) nextClause() (terms clause) {
	for t := l.Next(); !t.isEnd() && !t.Is(","); t = l.Next() {
		inner := ""
		if t.Is("(") {
			before := l.Rest
			l.seek(")")
			consumed := before[:len(before)-len(l.Rest)]
			inner = strings.TrimSuffix(consumed, ")")
		}
		terms = append(terms, term{Token: t, inner: inner})
	}
	return terms
}

// peek returns the nth next term, or zero.
func (c clause) peek(n int) term {
	if n >= len(c) {
		return term{}
	}
	return c[n]
}

// next consumes a term. It returns zero at the end.
func (c *clause) next() term {
	t := c.peek(0)
	*c = (*c)[min(1, len(*c)):]
	return t
}

// startsWith reports whether a sequence of keywords follows.
func (c clause) startsWith(sequence ...string) bool {
	for i, keyword := range sequence {
		if !c.peek(i).Is(keyword) {
			return false
		}
	}
	return true
}

// startsKey reports whether the clause continues with an index, a constraint or a period rather than a column.
func (c clause) startsKey() bool {
	if c.peek(0).IsAny(indexKeywords...) {
		return true
	}
	// VECTOR and PERIOD alone can be names of columns. c is a copy, so the caller's clause is not consumed.
	return c.acceptPhrase("VECTOR INDEX", "VECTOR KEY", "PERIOD FOR")
}

// accept consumes a sequence of keywords, if all of them follow. Lexer.accept differs: it takes alternatives.
func (c *clause) accept(sequence ...string) bool {
	if !c.startsWith(sequence...) {
		return false
	}
	*c = (*c)[len(sequence):]
	return true
}

// acceptPhrase consumes the first of the phrases that follows. Each is one or more keywords, separated by spaces.
func (c *clause) acceptPhrase(phrases ...string) bool {
	for _, phrase := range phrases {
		if c.accept(strings.Fields(phrase)...) {
			return true
		}
	}
	return false
}

func (c *clause) acceptIfExists() bool { return c.acceptPhrase("IF EXISTS", "IF NOT EXISTS") }

// acceptCharset consumes a CHARACTER SET option and returns its value.
func (c *clause) acceptCharset() (charset string, ok bool) {
	if !c.acceptPhrase("CHARSET", "CHARACTER SET", "CHAR SET") {
		return "", false
	}
	c.accept("=")
	return strings.ToLower(c.next().Text), true
}

// acceptCollation consumes a COLLATE option and returns the character set that it implies, if any.
func (c *clause) acceptCollation() (charset string, ok bool) {
	if !c.accept("COLLATE") {
		return "", false
	}
	c.accept("=")
	charset, _, _ = strings.Cut(strings.ToLower(c.next().Text), "_") // as in latin1_swedish_ci

	if charset == "default" || charset == "uca1400" { // these apply to whichever character set is in effect
		return "", true
	}
	return charset, true
}
