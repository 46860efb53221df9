package readahead

import (
	"bytes"
	"errors"
	"io"
	"net"
	"testing"
)

// records stands in for TLS: it returns little at a time.
type records struct{ net.Conn }

func (r records) Read(b []byte) (int, error) { return r.Conn.Read(b[:min(len(b), 10)]) }

func TestReadsWhatHasArrivedAndReportsMore(t *testing.T) {
	t.Parallel()
	for _, secure := range []bool{false, true} {
		ours, theirs := net.Pipe()
		sent := bytes.Repeat([]byte("abc"), 50)
		go func() {
			_, _ = theirs.Write(sent)
			_ = theirs.Close()
		}()
		c := &Conn{Conn: ours}
		var top net.Conn = c
		if secure {
			c.Start()
			top = records{c}
		}
		for i, want := range []struct {
			data []byte
			more bool
			err  error
		}{{sent[:100], true, nil}, {sent[100:], false, nil}, {nil, false, io.EOF}} {
			b := make([]byte, 100)
			n, err := c.ReadArrived(top, b)
			if !bytes.Equal(b[:n], want.data) || c.HasMore() != want.more || !errors.Is(err, want.err) {
				t.Errorf("secure %t, read %d: %q, more %t, error %v", secure, i, b[:n], c.HasMore(), err)
			}
		}
	}
}
