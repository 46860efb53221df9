package binlog

import (
	"errors"
	"fmt"
	"slices"
	"unicode/utf16"
	"unicode/utf8"
)

// Charset converts text in one character set to UTF-8.
type Charset struct {
	binary     bool // the bytes are not text and are copied unchanged
	AppendUTF8 func(dst, b []byte) ([]byte, error)
}

var errMalformedText = errors.New("malformed text")

// BuiltinCharset returns a character set that needs no conversion table.
func BuiltinCharset(name string) (*Charset, bool) {
	c := &Charset{}
	switch name {
	case "binary":
		c.binary = true
		c.AppendUTF8 = appendBytes
	case "utf8mb4", "utf8mb3", "utf8", "ascii":
		c.AppendUTF8 = appendBytes
	case "latin1":
		c.AppendUTF8 = appendLatin1
	case "utf16", "ucs2":
		c.AppendUTF8 = func(dst, b []byte) ([]byte, error) { return appendUTF16(dst, b, 0) }
	case "utf16le":
		c.AppendUTF8 = func(dst, b []byte) ([]byte, error) { return appendUTF16(dst, b, 1) }
	case "utf32":
		c.AppendUTF8 = appendUTF32
	default:
		return nil, false
	}
	return c, true
}

func appendBytes(dst, b []byte) ([]byte, error) { return append(dst, b...), nil }

// appendLatin1 converts the server's latin1, which is Windows-1252 with the five undefined bytes mapped to the control
// characters of the same value.
func appendLatin1(dst, b []byte) ([]byte, error) {
	for _, c := range b {
		switch {
		case c < 0x80:
			dst = append(dst, c)
		case c < 0xa0:
			dst = utf8.AppendRune(dst, windows1252[c-0x80])
		default:
			dst = utf8.AppendRune(dst, rune(c))
		}
	}
	return dst, nil
}

// windows1252 maps the bytes 0x80 to 0x9f.
var windows1252 = [...]rune{
	'€', 0x81, '‚', 'ƒ', '„', '…', '†', '‡', 'ˆ', '‰', 'Š', '‹', 'Œ', 0x8d, 'Ž', 0x8f,
	0x90, '‘', '’', '“', '”', '•', '–', '—', '˜', '™', 'š', '›', 'œ', 0x9d, 'ž', 'Ÿ',
}

// appendUTF16 converts UTF-16. high is the index of the high byte in each pair.
func appendUTF16(dst, b []byte, high int) ([]byte, error) {
	if len(b)%2 != 0 {
		return dst, errMalformedText
	}
	for ; len(b) > 0; b = b[2:] {
		r := rune(b[high])<<8 | rune(b[1-high])
		if utf16.IsSurrogate(r) {
			if len(b) < 4 {
				return dst, errMalformedText
			}
			b = b[2:]
			r = utf16.DecodeRune(r, rune(b[high])<<8|rune(b[1-high]))
			if r == utf8.RuneError {
				return dst, errMalformedText
			}
		}
		dst = utf8.AppendRune(dst, r)
	}
	return dst, nil
}

func appendUTF32(dst, b []byte) ([]byte, error) {
	if len(b)%4 != 0 {
		return dst, errMalformedText
	}
	for ; len(b) > 0; b = b[4:] {
		dst = utf8.AppendRune(dst, rune(bigEndian(b[:4])))
	}
	return dst, nil
}

// byteRange is an inclusive range of values for one byte of a character.
type byteRange struct{ first, last byte }

// codePattern describes characters of one length, with a range for each of their bytes.
type codePattern []byteRange

var (
	singleByte = []codePattern{{{0x80, 0xff}}} // the lower half is ASCII
	shiftJIS   = []codePattern{
		{{0xa1, 0xdf}},
		{{0x81, 0x9f}, {0x40, 0x7e}},
		{{0x81, 0x9f}, {0x80, 0xfc}},
		{{0xe0, 0xfc}, {0x40, 0x7e}},
		{{0xe0, 0xfc}, {0x80, 0xfc}},
	}
	euc = []codePattern{
		{{0xa1, 0xfe}, {0xa1, 0xfe}},
		{{0x8e, 0x8e}, {0xa1, 0xdf}},
		{{0x8f, 0x8f}, {0xa1, 0xfe}, {0xa1, 0xfe}},
	}
	gbPair = []codePattern{
		{{0x81, 0xfe}, {0x40, 0x7e}},
		{{0x81, 0xfe}, {0x80, 0xfe}},
	}
)

// charsetRanges lists the character sets that are converted by a table loaded from the server, with the byte patterns
// of their non-ASCII characters (ishead and istail in strings/ctype-*.cc). A built-in table would differ from the
// server's wherever vendors and standards disagree.
var charsetRanges = map[string][]codePattern{
	"latin2": singleByte, "latin5": singleByte, "latin7": singleByte, "greek": singleByte, "hebrew": singleByte,
	"cp850": singleByte, "cp852": singleByte, "cp866": singleByte,
	"cp1250": singleByte, "cp1251": singleByte, "cp1256": singleByte, "cp1257": singleByte,
	"koi8r": singleByte, "koi8u": singleByte, "macroman": singleByte, "macce": singleByte,
	"armscii8": singleByte, "dec8": singleByte, "geostd8": singleByte,
	"hp8": singleByte, "keybcs2": singleByte, "tis620": singleByte,

	"swe7": {{{0x00, 0x7f}}}, // it replaces some ASCII characters

	"sjis":    shiftJIS,
	"cp932":   shiftJIS,
	"ujis":    euc,
	"eucjpms": euc,
	"euckr":   {{{0x81, 0xfe}, {0x41, 0x5a}}, {{0x81, 0xfe}, {0x61, 0x7a}}, {{0x81, 0xfe}, {0x81, 0xfe}}},
	"big5":    {{{0xa1, 0xf9}, {0x40, 0x7e}}, {{0xa1, 0xf9}, {0xa1, 0xfe}}},
	"gbk":     gbPair,
	"gb2312":  {{{0xa1, 0xf7}, {0xa1, 0xfe}}},
	"gb18030": append([]codePattern{{{0x81, 0x84}, {0x30, 0x39}, {0x81, 0xfe}, {0x30, 0x39}}}, gbPair...),
}

// enumerate returns all codes that match a pattern, concatenated.
func enumerate(pattern codePattern) []byte {
	codes := [][]byte{nil}
	for _, values := range pattern {
		var longer [][]byte
		for _, code := range codes {
			for b := int(values.first); b <= int(values.last); b++ {
				longer = append(longer, append(slices.Clip(code), byte(b)))
			}
		}
		codes = longer
	}
	return slices.Concat(codes...)
}

// CharsetTable maps a character set's codes, as big-endian numbers, to runes.
type CharsetTable map[uint32]rune

// Charset returns a Charset that converts with the table.
func (t CharsetTable) Charset() *Charset {
	return &Charset{AppendUTF8: func(dst, b []byte) ([]byte, error) {
		for len(b) > 0 {
			r, n := t.decodeRune(b)
			if n == 0 {
				return dst, errMalformedText
			}
			dst = utf8.AppendRune(dst, r)
			b = b[n:]
		}
		return dst, nil
	}}
}

// decodeRune returns the first character in b and its length, which is 0 if it is invalid.
func (t CharsetTable) decodeRune(b []byte) (rune, int) {
	// Look up the first byte, then the first two, and so on. The shortest code that the table has is the character.
	var code uint32
	maxLen := 4
	if b[0] == 0 { // a leading zero would not change the number, so it would match the next character
		maxLen = 1
	}
	for i, c := range b[:min(maxLen, len(b))] {
		code = code<<8 | uint32(c)
		if r, ok := t[code]; ok {
			return r, i + 1
		}
	}
	if b[0] < utf8.RuneSelf { // the tables omit ASCII
		return rune(b[0]), 1
	}

	// GB18030 encodes U+10000 to U+10FFFF in order, so the table omits them. The four bytes are the digits of a number:
	// the second and fourth have 10 values, and the third has 126.
	const firstSupplementary, lastSupplementary = 0x90308130, 0xe3329a35
	if len(b) >= 4 && firstSupplementary <= code && code <= lastSupplementary {
		linear := ((int(b[0]-0x90)*10+int(b[1]-0x30))*126+int(b[2]-0x81))*10 + int(b[3]-0x30)
		return rune(0x10000 + linear), 4
	}
	return 0, 0
}

// NeedsCharsetTable reports whether LoadCharsetTable supports a character set.
func NeedsCharsetTable(name string) bool { return charsetRanges[name] != nil }

// LoadCharsetTable builds the table of a character set. convert returns the server's UTF-8 text for a run of codes.
func LoadCharsetTable(name string, convert func(codes []byte) (string, error)) (CharsetTable, error) {
	table := CharsetTable{}
	for _, pattern := range charsetRanges[name] {
		codeSize := len(pattern)
		codes := enumerate(pattern)
		text, err := convert(codes)
		if err != nil {
			return nil, fmt.Errorf("load character set %s: %w", name, err)
		}
		if n := utf8.RuneCountInString(text); n*codeSize != len(codes) {
			return nil, fmt.Errorf("load character set %s: the server returned %d characters, want %d", name, n, len(codes)/codeSize)
		}

		for _, r := range text {
			table[uint32(bigEndian(codes[:codeSize]))] = r
			codes = codes[codeSize:]
		}
	}
	return table, nil
}
