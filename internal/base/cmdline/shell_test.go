package cmdline

import (
	"os/exec"
	"strings"
	"syscall"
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

func TestShellWordCanBePastedInAnyLocale(t *testing.T) {
	for _, text := range []string{"a!b", "it's!x", "a\u00a0b", "a\n'!x"} {
		shell := exec.Command("bash", "--norc", "--noediting", "-i")
		shell.Env = []string{"LC_ALL=C", "HISTFILE=/dev/null"}
		shell.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // or it would take over the test's terminal
		shell.Stdin = strings.NewReader("printf %s " + ShellWord(text) + "\n")
		if got, err := shell.Output(); err != nil || string(got) != text {
			t.Errorf("the shell reads %s as %q, %v", ShellWord(text), got, err)
		}
	}
}
