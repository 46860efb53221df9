package cmdline

import (
	"fmt"
	"strings"
	"unicode/utf8"
)

// EventID returns an event id in the form that commands accept: as it is, or as 0x and
// hexadecimal digits if it is not text that a command line can carry.
func EventID[T ~string | ~[]byte](id T) string {
	if text := string(id); utf8.ValidString(text) && !strings.ContainsRune(text, 0) {
		return text
	}
	return fmt.Sprintf("0x%x", []byte(id))
}

// SameEvent reports whether two ids, each raw or in the form of EventID, name the same event.
func SameEvent(a, b string) bool { return EventID(a) == EventID(b) }

// SkipCommand returns the command that skips the event, without its optional flags.
func SkipCommand(id string) string { return "outboxd skip --id " + ShellQuote(EventID(id)) }
