// Package codec encodes JSON payloads against the schemas of a Schema Registry. It does no I/O and leaves the wire
// header to the caller.
//
// A payload is tokenized once into a document. For Avro, the schema is compiled into a tree of nodes, and an encoder
// writes the document in schema order without allocating. For JSON Schema, the document is validated and the payload is
// copied.
//
// A member is a name and value in a JSON object, and a field is its counterpart in an Avro record. A payload's
// values are data, and so may be the names of its members. An error therefore shows no value, and a name only if the
// schema has it or it looks like a field's.
//
// No Avro library is used. Their JSON decoders read Avro's own JSON encoding, in which the decimal "1.25" is four bytes
// and a timestamp cannot be text. A registry also holds every schema that Java's parser accepts, including many that
// twmb/avro refuses. test/contract/avrojava compares the codec with Java's.
package codec

import "fmt"

// The supported values of a registry's schemaType.
const (
	Avro       = "AVRO"
	JSONSchema = "JSON"
)

// A Reference is a schema that another schema refers to by Name.
type Reference struct{ Name, Schema string }

// A Codec encodes payloads against one schema. It is safe for concurrent use.
type Codec interface {
	// Append appends the encoding of payload to dst. The same payload always has the same encoding.
	// If the payload does not fit the schema, Append returns dst and a *MismatchError.
	Append(dst, payload []byte) ([]byte, error)
}

// Compile returns the codec for a schema. An empty schemaType means Avro, as in the registry's API.
// references holds all direct and indirect references, one for each name, each after those that it depends on.
func Compile(schemaType, schema string, references []Reference) (Codec, error) {
	switch schemaType {
	case Avro, "":
		return compileAvro(schema, references)
	case JSONSchema:
		return compileJSONSchema(schema, references)
	}
	return nil, fmt.Errorf("the schema type %.20q is not supported", schemaType)
}
