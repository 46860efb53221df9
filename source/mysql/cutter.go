package mysql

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
