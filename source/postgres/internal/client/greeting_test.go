package client

import (
	"errors"
	"io"
	"net"
	"testing"
	"testing/iotest"
)

func TestOnlyMySQLsGreetingIsWithheld(t *testing.T) {
	t.Parallel()
	for sent, want := range map[string]error{
		"N\x00\x00\x00\x0a8.0.36-log\x00":   errMySQLServer,
		"E\x00\x00\x00\xff\x6a\x04Host":     errMySQLServer,
		"N":                                 nil,
		"E\x00\x00\x00\xffSFATAL\x00":       nil,
		"R\x00\x00\x00\x08\x00\x00\x00\x00": nil,
	} {
		client, server := net.Pipe()
		go func() {
			_, _ = io.WriteString(server, sent)
			_ = server.Close()
		}()
		got, err := io.ReadAll(iotest.OneByteReader(&greetingConn{Conn: client}))
		_ = client.Close()
		if !errors.Is(err, want) || (want == nil && string(got) != sent) {
			t.Errorf("sent %q: read %q, %v", sent, got, err)
		}
	}
}
