package display

import (
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"
)

// plainFirstWord matches a first word that may be capitalized. A name such as wal_level or public.outbox may not.
var plainFirstWord = regexp.MustCompile(`^[a-z]+[ ,:]`)

// Sentence returns a clause, such as a headline or an error's text, with a capital and a period.
func Sentence(clause string) string {
	clause = strings.TrimRight(clause, ".") + "."
	if !plainFirstWord.MatchString(clause) || strings.HasPrefix(clause, "outboxd") {
		return clause
	}
	return strings.ToUpper(clause[:1]) + clause[1:]
}

// width is the column at which sentences are wrapped. Commands never are.
const width = 80

// Wrap returns each sentence on lines of its own. It does not break quoted text, so that a value can be copied.
func Wrap(sentences ...string) string {
	var b strings.Builder
	for _, rest := range sentences {
		column := 0
		for rest != "" {
			var word string
			word, rest = cutWord(rest)
			length := utf8.RuneCountInString(word)
			switch {
			case column == 0: // the first word needs no space, and stays even if it is too long
			case column+1+length > width:
				b.WriteByte('\n')
				column = 0
			default:
				b.WriteByte(' ')
				column++
			}
			b.WriteString(word)
			column += length
		}
		b.WriteByte('\n')
	}
	return b.String()
}

// cutWord cuts text at the first space outside quotes.
func cutWord(text string) (word, rest string) {
	for i := 0; i < len(text); i = skipQuoted(text, i) {
		if text[i] == ' ' {
			return text[:i], text[i+1:]
		}
	}
	return text, ""
}

// skipQuoted returns the index after the quoted text that begins at i, or i+1 if none does.
func skipQuoted(text string, i int) int {
	quote := text[i]
	escapes := quote == '"' // as %q writes them
	switch quote {
	case '\\': // escapes the next character, as in the shell's 'it'\''s'
		return min(i+2, len(text))
	case '\'':
		if i > 0 && isLetter(text[i-1]) { // an apostrophe
			return i + 1
		}
	case '"', '`': // always opens a quotation
	default:
		return i + 1
	}

	for end := i + 1; end < len(text); end++ {
		switch {
		case escapes && text[end] == '\\':
			end++
		case text[end] == quote:
			return end + 1
		}
	}
	return i + 1 // the quote is never closed, so it is an ordinary character
}

func isLetter(c byte) bool { return c < utf8.RuneSelf && unicode.IsLetter(rune(c)) }
