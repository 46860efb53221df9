package binlog

import (
	"encoding/binary"
	"math/bits"
)

// Reader cuts fields; once something is short, everything after is empty.
type Reader struct {
	Data      []byte
	Truncated bool
}

func (c *Reader) Bytes(n int) []byte {
	if n < 0 || n > len(c.Data) {
		c.Data, c.Truncated = nil, true
		return nil
	}
	b := c.Data[:n:n]
	c.Data = c.Data[n:]
	return b
}

func (c *Reader) Skip(n int) { c.Bytes(n) }

// Uint reads an n-byte little-endian number.
func (c *Reader) Uint(n int) uint64 {
	var v uint64
	for i, x := range c.Bytes(n) {
		v |= uint64(x) << (8 * i)
	}
	return v
}

// LengthEncoded reads a length-encoded integer of the client/server protocol.
func (c *Reader) LengthEncoded() uint64 {
	switch first := c.Uint(1); first {
	case 0xfc:
		return c.Uint(2)
	case 0xfd:
		return c.Uint(3)
	case 0xfe:
		return c.Uint(8)
	default:
		return first
	}
}

func (c *Reader) Err() error {
	if c.Truncated {
		return ErrTruncated
	}
	return nil
}

// varint reads a number whose first byte tells by its trailing ones how many bytes follow.
func (c *Reader) varint() uint64 {
	first := byte(c.Uint(1))
	n := bits.TrailingZeros8(^first)
	rest := c.Uint(n)
	if n == 8 {
		return rest
	}
	return rest<<(7-n) | uint64(first>>(n+1))
}

// NullableString reads a length-encoded string; nil is NULL.
func (c *Reader) NullableString() []byte {
	if len(c.Data) > 0 && c.Data[0] == 0xfb {
		c.Skip(1)
		return nil
	}
	b := c.Bytes(int(c.LengthEncoded()))
	if b == nil && !c.Truncated {
		b = []byte{}
	}
	return b
}

func Uint24(b []byte) uint32 { return uint32(b[0]) | uint32(b[1])<<8 | uint32(b[2])<<16 }

func bigEndian(b []byte) uint64 {
	var v uint64
	for _, c := range b {
		v = v<<8 | uint64(c)
	}
	return v
}

var le = binary.LittleEndian
