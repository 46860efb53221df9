package cmdline

import (
	"fmt"
	"strings"
	"unicode/utf8"
)

// EventID returns an event ID in the form that commands accept: unchanged, or
// hex-encoded with a 0x prefix if it is not valid UTF-8 or contains a NUL.
func EventID[T ~string | ~[]byte](id T) string {
	if text := string(id); utf8.ValidString(text) && !strings.ContainsRune(text, 0) {
		return text
	}
	return fmt.Sprintf("0x%x", []byte(id))
}

// SameEvent reports whether two IDs, each raw or formatted by EventID, identify the same event.
func SameEvent(a, b string) bool { return EventID(a) == EventID(b) }

// SkipCommand returns the command that skips the event, without its optional flags.
func SkipCommand(id string) string { return "outboxd skip --id " + ShellQuote(EventID(id)) }
