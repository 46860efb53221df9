package tally

import "strconv"

// Count returns the number of rows for a message.
func (l LeftOut) Count() string {
	if l.Rows <= 0 {
		return "too many to count"
	}
	return strconv.FormatInt(l.Rows, 10)
}
