package kafkaconn

import (
	"encoding/binary"
	"errors"
	"io"
	"net"
)

// API keys.
const (
	apiProduce          = 0
	apiListGroups       = 16
	apiSASLHandshake    = 17
	apiVersions         = 18
	apiSASLAuthenticate = 36
)

// maxResponseBytes bounds the responses that roundTrip accepts.
const maxResponseBytes = 1 << 20

// requester sends the requests that precede or bypass sarama's.
type requester struct {
	net.Conn
	clientID string
}

// appendHeader appends the header of a request. Its first four bytes are left for the size of the rest.
func (c requester) appendHeader(b []byte, apiKey, version int16, correlationID uint32) []byte {
	b = append(b, 0, 0, 0, 0)
	b = binary.BigEndian.AppendUint16(b, uint16(apiKey))
	b = binary.BigEndian.AppendUint16(b, uint16(version))
	b = binary.BigEndian.AppendUint32(b, correlationID)
	return appendString(b, c.clientID)
}

// roundTrip sends a request and returns a decoder for the response body.
func (c requester) roundTrip(apiKey, version int16, body []byte) (*decoder, error) {
	const correlationID = 0x6f757462 // distinctive, so that another protocol's reply is recognized
	request := append(c.appendHeader(nil, apiKey, version, correlationID), body...)
	binary.BigEndian.PutUint32(request, uint32(len(request)-4))
	if _, err := c.Write(request); err != nil {
		return nil, err
	}

	// A response begins with a size and the correlation ID, of 4 bytes each. The size counts the ID and the body.
	var header [8]byte
	if _, err := io.ReadFull(c, header[:]); err != nil {
		return nil, err
	}
	size := binary.BigEndian.Uint32(header[:])
	if size < 4 || size > maxResponseBytes || binary.BigEndian.Uint32(header[4:]) != correlationID {
		return nil, errors.New("the server is not a Kafka broker")
	}
	response := make([]byte, size-4)
	if _, err := io.ReadFull(c, response); err != nil {
		return nil, err
	}
	return &decoder{b: response}, nil
}

func appendString(b []byte, s string) []byte {
	return append(binary.BigEndian.AppendUint16(b, uint16(len(s))), s...)
}

// decoder reads Kafka's primitive types. Reading past the end sets truncated and yields zeros.
// Null strings and byte arrays decode as empty.
type decoder struct {
	b         []byte
	truncated bool
}

// consumedExactly reports whether all of the input was read, and no more.
func (d *decoder) consumedExactly() bool { return !d.truncated && len(d.b) == 0 }

// next consumes n bytes.
func (d *decoder) next(n int) []byte {
	if n < 0 || n > len(d.b) {
		d.truncated = true
		d.b = nil
		return make([]byte, max(0, min(n, 8))) // enough zeros for any integer
	}
	out := d.b[:n]
	d.b = d.b[n:]
	return out
}

func (d *decoder) int16() int16   { return int16(binary.BigEndian.Uint16(d.next(2))) }
func (d *decoder) int32() int     { return int(int32(binary.BigEndian.Uint32(d.next(4)))) }
func (d *decoder) int64() int64   { return int64(binary.BigEndian.Uint64(d.next(8))) }
func (d *decoder) string() string { return string(d.next(max(0, int(d.int16())))) }
func (d *decoder) bytes() []byte  { return d.next(max(0, d.int32())) }
