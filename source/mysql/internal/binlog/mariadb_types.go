package binlog

import (
	"encoding/hex"
	"net/netip"
	"strconv"
)

// mayBeMariaDBType reports whether the column is a BINARY(16) or BINARY(4). MariaDB logs UUID, INET6 and INET4 columns
// as those, and only information_schema has their real type.
func (c *Column) mayBeMariaDBType() bool {
	if c.Type != TypeString || c.charset == nil {
		return false
	}
	return c.charset.binary && (c.meta == 16 || c.meta == 4) // meta is the length in bytes
}

// resolveMariaDBType applies the column's DATA_TYPE from information_schema.
func (c *Column) resolveMariaDBType(dataType string) {
	switch dataType {
	case "uuid", "inet6", "inet4":
		c.mariaDBType = dataType
	}
}

// appendMariaDBType appends the text of a UUID, INET6 or INET4.
func appendMariaDBType(dst, b []byte, dataType string) []byte {
	switch {
	case dataType == "uuid" && len(b) == 16:
		return appendUUID(dst, b)
	case dataType == "inet6" && len(b) == 16:
		return appendINET6(dst, b)
	case dataType == "inet4" && len(b) == 4:
		return appendINET4(dst, b)
	}
	return append(dst, b...)
}

func appendUUID(dst, b []byte) []byte {
	for _, n := range [...]int{4, 2, 2, 2} {
		dst = append(hex.AppendEncode(dst, b[:n]), '-')
		b = b[n:]
	}
	return hex.AppendEncode(dst, b)
}

func appendINET4(dst, b []byte) []byte { return netip.AddrFrom4([4]byte(b)).AppendTo(dst) }

// appendINET6 prints an address as the server does (Inet6::to_string in plugin/type_inet/sql_type_inet.cc). Unlike
// package netip, it shortens even a single zero group to "::", and prints ::a.b.c.d in dotted form.
func appendINET6(dst, b []byte) []byte {
	// The gap is the run of zero groups that is written as "::". gap is the index of its first group.
	gap, gapLength := longestZeroRun(b)
	ipv4Compatible := gapLength == 6                           // ::a.b.c.d
	ipv4Mapped := gapLength == 5 && inet6Group(b, 5) == 0xffff // ::ffff:a.b.c.d
	embedsIPv4 := gap == 0 && (ipv4Compatible || ipv4Mapped)

	for i := 0; i < inet6Groups; i++ {
		switch {
		case i == gap:
			dst = append(dst, ':', ':')
			i += gapLength - 1
			continue
		case i == 6 && embedsIPv4:
			if ipv4Mapped {
				dst = append(dst, ':')
			}
			return appendINET4(dst, b[12:])
		case i > 0 && i != gap+gapLength: // the gap ends in a colon already
			dst = append(dst, ':')
		}
		dst = strconv.AppendUint(dst, inet6Group(b, i), 16)
	}
	return dst
}

// inet6Groups is the number of 16-bit groups in an IPv6 address.
const inet6Groups = 8

func inet6Group(b []byte, i int) uint64 { return bigEndian(b[2*i : 2*i+2]) }

// longestZeroRun returns the first of the longest runs of zero groups. If there is none, start is inet6Groups.
func longestZeroRun(b []byte) (start, length int) {
	start = inet6Groups
	for i := 0; i < inet6Groups; i++ {
		n := 0
		for i+n < inet6Groups && inet6Group(b, i+n) == 0 {
			n++
		}
		if n > length {
			start = i
			length = n
		}
		i += n
	}
	return start, length
}
