package storeformat

import (
	"strconv"
	"strings"
	"unicode"

	"golang.org/x/text/unicode/rangetable"
)

// This file has what only the checkpoints of older releases need.

// quoteUnicode15 is strconv.Quote as of Go 1.26, with which the releases up to 0.8.0 could be built. It also escapes
// the characters that were assigned after Unicode 15.
func quoteUnicode15(text string) string {
	assigned := rangetable.Assigned("15.0.0")
	var quoted strings.Builder
	for _, r := range strconv.Quote(text) {
		if unicode.Is(assigned, r) {
			quoted.WriteRune(r)
		} else {
			quoted.WriteString(strings.Trim(strconv.QuoteRuneToASCII(r), "'"))
		}
	}
	return quoted.String()
}
