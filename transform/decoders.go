package transform

import (
	"bytes"
	"encoding/base64"
	"strings"
	"uuid"
)

// The decoders, which the comment on Columns describes.
const (
	decodeUUID      = "uuid"
	decodeBase64    = "base64"
	encodeBase64    = "tobase64"
	decodeJSON      = "json"
	decodeClassName = "classname"
	decodeUnquote   = "unquote"
	decodeVerbatim  = "verbatim"
	decodeNonEmpty  = "nonempty"
	decodeURN       = "urn"
)

// Reasons why a field has no value, besides those of jsonPath.find. Each completes the sentence "the field is …".
const (
	isSQLNull   = "NULL"
	isEmpty     = "empty"
	isBlank     = "missing because the column is empty"
	isNotBase64 = "not valid base64"
	isNotUUID   = "not a UUID of 16 bytes"
)

// decode applies one decoder to data. It returns nil and the reason if there is no result. A decoder that only checks
// data, or finds nothing to do, returns it unchanged.
func (a *arena) decode(decoder string, data []byte) (value []byte, reason string) {
	switch decoder {
	case decodeJSON:
		if !validJSON(data) {
			return nil, isInvalid
		}
	case decodeBase64:
		return a.decodeBase64(data)
	case encodeBase64:
		from := len(a.buf)
		a.buf = base64.StdEncoding.AppendEncode(a.buf, data)
		return a.since(from), ""
	case decodeUUID:
		return a.formatUUID(data)
	case decodeNonEmpty:
		if len(data) == 0 {
			return nil, isEmpty
		}
	case decodeURN:
		from := len(a.buf)
		a.buf = appendURNTopic(a.buf, data)
		return a.since(from), ""
	case decodeClassName:
		return className(data), ""
	case decodeUnquote:
		if text := bytes.TrimSpace(data); bytes.HasPrefix(text, []byte(`"`)) && validJSON(text) {
			return unquote(text), ""
		}
	case decodeVerbatim:
		// parseField has applied it to the preceding path.
	}
	return data, ""
}

// decodeBase64 accepts the standard and the URL alphabet, with or without padding and line breaks.
func (a *arena) decodeBase64(text []byte) (value []byte, reason string) {
	encoding := base64.RawStdEncoding
	if bytes.ContainsAny(text, "-_") {
		encoding = base64.RawURLEncoding
	}
	b, err := encoding.AppendDecode(a.buf, bytes.TrimRight(text, "=\r\n"))
	if err != nil {
		return nil, isNotBase64
	}
	from := len(a.buf)
	a.buf = b
	return a.since(from), ""
}

// uuidLength is the length of a UUID's text form, such as 0190c2a4-7b1e-7c3d-9f20-5a6b7c8d9e0f.
const uuidLength = 36

// formatUUID converts 16 bytes in network order to the text form. An id that is text already is returned as it is.
func (a *arena) formatUUID(id []byte) (value []byte, reason string) {
	if len(id) == uuidLength && bytes.Count(id, []byte("-")) == 4 {
		return id, ""
	}
	if len(id) != 16 {
		return nil, isNotUUID
	}
	from := len(a.buf)
	a.buf, _ = uuid.UUID(id).AppendText(a.buf) // it cannot fail
	return a.since(from), ""
}

// className removes the namespace from a PHP, Java, .NET or Ruby class name, and .NET's assembly and type arguments.
// App\Event\OrderPlaced, Shop::OrderPlaced and "Shop.OrderPlaced, Shop.Contracts" all become OrderPlaced.
func className(name []byte) []byte {
	if end := bytes.IndexAny(name, ",`"); end >= 0 {
		name = name[:end:end]
	}
	return name[bytes.LastIndexAny(name, `\/.:$+`)+1:]
}

// urnPunctuation lists what separates the names in a MassTransit URN, such as Shop:Pair[[Shop:A],[Shop:Outer+B[]]].
// The replacements are those of its Azure Service Bus transport, which are also valid in Kafka.
var urnPunctuation = []struct {
	text, replacement string
	depth             int // the change in the nesting of type arguments
}{
	{"[]", "__", 0},   // an array
	{"[[", "--", 1},   // before the first type argument
	{"],[", "---", 0}, // between type arguments
	{"]]", "--", -1},  // after the last one
	{"+", "-", 0},     // before a nested class
	{":", ".", 0},     // after a namespace
	{"/", ".", 0},
}

// appendURNTopic is the urn decoder. It turns the message types of MassTransit, a .NET framework, into a topic name.
// Semicolons separate the types, and the first one counts.
//
//	urn:message:Shop.Orders:OrderPlaced         Shop.Orders.OrderPlaced
//	urn:message:Shop:Pair[[Shop:A],[Other:B]]   Shop.Pair--A---Other.B--
func appendURNTopic(dst, types []byte) []byte {
	urn, _, _ := bytes.Cut(types, []byte(";"))
	urn = bytes.TrimPrefix(urn, []byte("urn:message:"))

	enclosing := make([][]byte, 0, 4) // the namespaces of the generic types whose arguments are being read
	namespace := urnNamespace(urn)    // of the type whose name is being read
	for len(urn) > 0 {
		i := urnPunctuationAt(urn)
		if i < 0 {
			dst = append(dst, urn[0])
			urn = urn[1:]
			continue
		}

		punctuation := urnPunctuation[i]
		dst = append(dst, punctuation.replacement...)
		urn = urn[len(punctuation.text):]
		if punctuation.depth > 0 {
			enclosing = append(enclosing, namespace)
		} else if punctuation.depth < 0 && len(enclosing) > 0 {
			enclosing = enclosing[:len(enclosing)-1]
		}

		// A type argument loses its namespace if its generic type has the same one, like Shop:A in the example above.
		startsArgument := strings.HasSuffix(punctuation.text, "[")
		if startsArgument && len(enclosing) > 0 {
			namespace = urnNamespace(urn)
			urn = bytes.TrimPrefix(urn, enclosing[len(enclosing)-1])
		}
	}
	return dst
}

// urnPunctuationAt returns the index of the entry in urnPunctuation that urn begins with, or -1.
func urnPunctuationAt(urn []byte) int {
	for i := range urnPunctuation {
		if text := urnPunctuation[i].text; urn[0] == text[0] && bytes.HasPrefix(urn, []byte(text)) {
			return i
		}
	}
	return -1
}

// urnNamespace returns the namespace of the type at the start of urn, with its colon, or nil.
func urnNamespace(urn []byte) []byte {
	if i := bytes.IndexAny(urn, ":[]"); i >= 0 && urn[i] == ':' {
		return urn[:i+1]
	}
	return nil
}
