package message

import (
	"regexp"
	"strings"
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
