package binlog

// ReadValue consumes a value of column c, and returns it undecoded, with its length prefix.
func (c *Column) ReadValue(r *Reader) (encoded []byte, empty bool, err error) {
	n, data, err := c.split(r.Data)
	return r.Bytes(n), len(data) == 0, err
}
