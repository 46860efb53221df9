package main

import (
	"os"
	"testing"
	"time"
)

func TestConsolePrintsFinishedOrdersFirst(t *testing.T) {
	t.Parallel()
	out, err := os.CreateTemp(t.TempDir(), "out")
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	c := newConsole(out, time.Now())
	for _, r := range recordsOf(1, 3, 2) {
		c.addRecord(r, false)
	}
	c.addRecord(recordsOf(2)[0], true)
	c.addRecord(recordsOf(6)[0], false)
	c.addRecord(recordsOf(3)[0], true) // this order has already been printed
	c.close()
	text, err := os.ReadFile(out.Name())
	if err != nil {
		t.Fatal(err)
	}
	want := "order    b  placed cancelled\norder    a  placed paid paid*\n"
	if string(text) != want {
		t.Errorf("got:\n%swant:\n%s", text, want)
	}
}
