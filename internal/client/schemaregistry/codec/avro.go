package codec

import (
	"encoding/binary"
	"slices"
	"sync"
	"unicode/utf8"
)

// compileAvro returns an avroOpaque if the schema is just a string or bytes, and otherwise an avroCodec.
func compileAvro(schema string, references []Reference) (Codec, error) {
	root, err := parseAvro(schema, references)
	if err != nil {
		return nil, err
	}
	if root.isOpaque() {
		isString := root.kind == kindString // plain bytes are written without a length
		return avroOpaque{isString: isString, hasLength: isString}, nil
	}
	if root.kind == kindUnion { // such as ["null", "string"]
		nonNull := slices.DeleteFunc(slices.Clone(root.branches), func(n *node) bool { return n.kind == kindNull })
		if len(nonNull) == 1 && nonNull[0].isOpaque() {
			index := binary.AppendVarint(nil, int64(slices.Index(root.branches, nonNull[0])))
			return avroOpaque{branch: index, isString: nonNull[0].kind == kindString, hasLength: true}, nil
		}
	}
	return avroCodec{root}, nil
}

// avroOpaque is the codec for a schema that is just a string or bytes, optional or not. The payload is the value and
// need not be JSON.
type avroOpaque struct {
	branch    []byte // the encoded union index, if any
	isString  bool
	hasLength bool // Confluent's serializers omit the length if the whole schema is bytes
}

func (c avroOpaque) Append(dst, payload []byte) ([]byte, error) {
	if c.isString && !utf8.Valid(payload) {
		return dst, &MismatchError{rootPath, "expected string, found bytes that are not UTF-8"}
	}
	dst = append(dst, c.branch...)
	if c.hasLength {
		return appendBytes(dst, payload), nil
	}
	return append(dst, payload...), nil
}

// avroCodec converts JSON to Avro's binary encoding.
type avroCodec struct{ root *node }

var encoders = sync.Pool{New: func() any { return new(encoder) }}

func (c avroCodec) Append(dst, payload []byte) ([]byte, error) {
	e := encoders.Get().(*encoder)
	out, mismatch := e.encode(dst, c.root, payload)
	e.out = nil // the pool must not keep the caller's buffer
	if e.release() {
		encoders.Put(e)
	}
	if mismatch != nil {
		return dst, mismatch
	}

	// If the whole schema is bytes, such as a decimal, Confluent's serializers omit the length.
	if c.root.base == kindBytes {
		_, lengthBytes := binary.Varint(out[len(dst):])
		out = slices.Delete(out, len(dst), len(dst)+lengthBytes)
	}
	return out, nil
}

// appendBytes appends an Avro string or bytes value: its length, then its bytes. Avro's integers have the same zigzag
// encoding as binary.AppendVarint.
func appendBytes[T string | []byte](dst []byte, value T) []byte {
	return append(binary.AppendVarint(dst, int64(len(value))), value...)
}
