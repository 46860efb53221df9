package transform

import (
	"encoding/base64"
	"unicode/utf16"
	"unicode/utf8"
)

// The two ways in which appendString can write a character above U+FFFF, such as U+1F600.
const (
	keepUTF8         = false // as its four bytes
	escapeSurrogates = true  // as \uD83D\uDE00, like Jackson, the JSON library of Kafka Connect
)

// appendString appends text as a JSON string, replacing invalid UTF-8 with U+FFFD. escapePairs is keepUTF8 or
// escapeSurrogates.
func appendString(b, text []byte, escapePairs bool) []byte {
	b = append(b, '"')
	from := 0 // text[from:i] needs no escapes and has not been appended yet
	for i := 0; i < len(text); {
		c := text[i]
		if c >= utf8.RuneSelf {
			r, size := utf8.DecodeRune(text[i:])
			switch {
			case r == utf8.RuneError && size == 1: // invalid UTF-8
				b = append(b, text[from:i]...)
				b = append(b, "\uFFFD"...)
				from = i + size
			case r > 0xffff && escapePairs:
				high, low := utf16.EncodeRune(r)
				b = append(b, text[from:i]...)
				b = appendUnicodeEscape(b, high)
				b = appendUnicodeEscape(b, low)
				from = i + size
			}
			i += size
			continue
		}
		if c >= ' ' && c != '"' && c != '\\' {
			i++
			continue
		}

		b = append(b, text[from:i]...)
		switch c {
		case '"', '\\':
			b = append(b, '\\', c)
		case '\b':
			b = append(b, `\b`...)
		case '\t':
			b = append(b, `\t`...)
		case '\n':
			b = append(b, `\n`...)
		case '\f':
			b = append(b, `\f`...)
		case '\r':
			b = append(b, `\r`...)
		default:
			b = appendUnicodeEscape(b, rune(c))
		}
		i++
		from = i
	}
	b = append(b, text[from:]...)
	return append(b, '"')
}

// appendUnicodeEscape appends \u and the four hexadecimal digits of a UTF-16 code unit.
func appendUnicodeEscape(b []byte, r rune) []byte {
	const hexDigits = "0123456789ABCDEF"
	return append(b, '\\', 'u', hexDigits[r>>12&15], hexDigits[r>>8&15], hexDigits[r>>4&15], hexDigits[r&15])
}

// appendEscaped appends text as part of a JSON string: escaped as Jackson does, but without quotes.
func appendEscaped(b, text []byte) []byte {
	from := len(b)
	b = appendString(b, text, escapeSurrogates)
	return append(b[:from], b[from+1:len(b)-1]...) // move the contents over the opening quote
}

// quoted returns text as a JSON string. It allocates, so use it only once for a table, and not for each row.
func quoted(text string) string { return string(appendString(nil, []byte(text), keepUTF8)) }

// appendBase64 appends data as a JSON string in base64.
func appendBase64(b, data []byte) []byte {
	b = base64.StdEncoding.AppendEncode(append(b, '"'), data)
	return append(b, '"')
}
