// Package cmdline has the forms in which operators read and type values: durations, sizes, event ids, and the words of
// the shell commands that messages suggest.
package cmdline

import (
	"fmt"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"
)

var plainWord = regexp.MustCompile(`^[\w./:,-][\w./:,=-]*$`)

// ShellWord is ShellQuote, except that it leaves a word that needs no quotes as it is.
func ShellWord(s string) string {
	if plainWord.MatchString(s) {
		return s
	}
	return ShellQuote(s)
}

// Setting returns NAME=value in a form that a shell and an env file read alike. An env file has no escapes, so there is
// no such form for a value that has both a single quote and something that is special between double quotes. That
// value is written for a shell.
func Setting(name, value string) string {
	if strings.Contains(value, "'") && !strings.ContainsAny(value, "\"$`\\!") && isPrintable(value) {
		return name + `="` + value + `"`
	}
	return name + "=" + ShellWord(value)
}

func isPrintable(s string) bool {
	return utf8.ValidString(s) && !strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) })
}

// ShellQuote returns s as one quoted shell word, for a command that an error message suggests. Text that a
// terminal would not show faithfully is written as $'\ooo', so that it survives copy and paste.
//
// The results of mvdan.cc/sh's syntax.Quote are for scripts, and cannot be pasted: an interactive shell expands the !
// in its "it's!x", and its $'\u00a0' depends on the locale.
func ShellQuote(s string) string {
	if isPrintable(s) {
		return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
	}
	var b strings.Builder
	for _, c := range []byte(s) {
		if c < ' ' || c > '~' || c == '\'' || c == '\\' {
			fmt.Fprintf(&b, `\%03o`, c)
		} else {
			b.WriteByte(c)
		}
	}
	return "$'" + b.String() + "'"
}
