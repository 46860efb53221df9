package pgproxy

import (
	"encoding/binary"
	"io"
	"strings"
)

// relayRequests copies a client's messages until either side fails, and reports the statements that it runs.
func (p Proxy) relayRequests(client io.Reader, server io.Writer) {
	prepared := map[string]string{}
	for {
		var header [5]byte // the type, and a length that includes its own 4 bytes
		if _, err := io.ReadFull(client, header[:]); err != nil {
			return
		}
		body := make([]byte, binary.BigEndian.Uint32(header[1:])-4)
		if _, err := io.ReadFull(client, body); err != nil {
			return
		}
		texts := strings.SplitN(string(body), "\x00", 3) // the messages below start with zero-terminated strings
		switch {
		case header[0] == 'P': // Parse: name, SQL
			prepared[texts[0]] = texts[1]
		case header[0] == 'C' && body[0] == 'P' && p.DropsPortalClose:
			continue
		case header[0] == 'B' && p.OnExecute != nil: // Bind: portal, name
			p.OnExecute(prepared[texts[1]])
		case header[0] == 'Q' && p.OnQuery != nil: // Query: SQL
			p.OnQuery(texts[0])
		}
		if _, err := server.Write(append(header[:], body...)); err != nil {
			return
		}
	}
}
