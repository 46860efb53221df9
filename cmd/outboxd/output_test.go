package main

import (
	"strings"
	"testing"
)

func TestDataIsEscapedOnlyOnATerminal(t *testing.T) {
	t.Parallel()
	const text = "é😀\t\u009b\r\u202e\x9b\n"
	for terminal, want := range map[bool]string{false: text, true: "é😀\t\\u009b\\u000d\\u202e\ufffd\n"} {
		var out strings.Builder
		w := (&process{stdout: &out, stdoutTerminal: terminal}).dataOutput()
		for _, b := range []byte(text) { // a buffered writer may split a character
			if _, err := w.Write([]byte{b}); err != nil {
				t.Fatal(err)
			}
		}
		if out.String() != want {
			t.Errorf("terminal %t: got %q, want %q", terminal, out.String(), want)
		}
	}
}
