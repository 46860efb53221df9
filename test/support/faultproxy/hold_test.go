package faultproxy

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

func isLate(sent []byte) bool { return bytes.HasPrefix(sent, []byte("late")) }

func TestHeldRequestOutlivesItsClient(t *testing.T) {
	t.Parallel()
	server, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = server.Close() })
	received := make(chan string, 2)
	go func() {
		for range cap(received) {
			c, err := server.Accept()
			if err != nil {
				return
			}
			go func() {
				data, _ := io.ReadAll(c)
				received <- string(data)
				_ = c.Close()
			}()
		}
	}()
	p, err := New(server.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Close)
	send := func(text string) {
		c := dial(t, p)
		fmt.Fprint(c, text)
		_ = c.Close()
	}

	held := p.Hold(isLate)
	send("late request")
	harness.Eventually(t, "the request is held", held.Caught)
	p.Cut()
	send("later request")
	if got := <-received; got != "later request" {
		t.Fatalf("the server first received %q", got)
	}
	if err := held.Deliver(); err != nil {
		t.Fatal(err)
	}
	if got := <-received; got != "late request" {
		t.Errorf("the server then received %q", got)
	}
}

func TestHoldWithoutMatch(t *testing.T) {
	t.Parallel()
	p := start(t)
	held := p.Hold(isLate)
	c := dial(t, p)
	c.want(t, "early", "one early")
	if err := held.Deliver(); !errors.Is(err, ErrNothingHeld) {
		t.Errorf("Deliver = %v", err)
	}
	c.want(t, "late", "one late")
}
