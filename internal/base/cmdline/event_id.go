package cmdline

import (
	"encoding/hex"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"
)

// EventID returns an event ID in the form that commands accept: unchanged, or hex-encoded with a 0x prefix if it is not
// valid UTF-8 or contains a NUL.
func EventID[T ~string | ~[]byte](id T) string {
	if text := string(id); utf8.ValidString(text) && !strings.ContainsRune(text, 0) {
		return text
	}
	return fmt.Sprintf("0x%x", []byte(id))
}

// SameEvent reports whether two IDs, each raw or as an operator types it, identify the same event.
func SameEvent(a, b string) bool {
	if EventID(a) == EventID(b) {
		return true
	}
	return spellsBinaryID(a, b) || spellsBinaryID(b, a)
}

// spellsBinaryID reports whether text is a UUID or 0x… for the bytes of id, which is raw or as EventID returns it.
func spellsBinaryID(text, id string) bool {
	if id == "" {
		return text == emptyID
	}
	raw, ok := BinaryID(text)
	return ok && (string(raw) == id || EventID(raw) == id)
}

// BinaryID returns the bytes that an ID of the form 0x… or a UUID stands for in a binary column.
func BinaryID(text string) ([]byte, bool) {
	if digits, ok := strings.CutPrefix(text, "0x"); ok {
		raw, err := hex.DecodeString(digits)
		return raw, err == nil && len(raw) > 0
	}
	return UUIDBytes(text)
}

var uuidText = regexp.MustCompile(`^[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}$`)

// UUIDBytes returns the 16 bytes of a UUID in its usual text form.
func UUIDBytes(text string) ([]byte, bool) {
	if !uuidText.MatchString(text) {
		return nil, false
	}
	raw, err := hex.DecodeString(strings.ReplaceAll(text, "-", ""))
	return raw, err == nil
}

// emptyID is how an operator types an event ID that is empty or unknown: as hexadecimal without digits. A command takes
// an empty argument for a missing one.
const emptyID = "0x"

// EventArgument returns an event ID as an argument of a printed command.
func EventArgument(id string) string {
	if id == "" {
		id = emptyID
	}
	return ShellQuote(EventID(id))
}

// SkipCommand returns the command that skips the event, without its optional flags.
func SkipCommand(id string) string { return "outboxd skip --id " + EventArgument(id) }
