package cmdline

import (
	"os/exec"
	"strings"
	"testing"
	"unicode"
)

func TestShellQuote(t *testing.T) {
	for _, text := range []string{"", "plain", "two  words", "it's", `$HOME "x" \n`, "`true`", "é😀", "a\nb'\\", "\u009b1", "\xff7"} {
		word := ShellQuote(text)
		got, err := exec.Command("bash", "-c", "printf '[%s]' "+word).Output()
		if err != nil || string(got) != "["+text+"]" || strings.ContainsFunc(word, unicode.IsControl) {
			t.Errorf("ShellQuote(%q) = %q, which the shell reads as %q, %v", text, word, got, err)
		}
	}
}
