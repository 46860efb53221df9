package compare

import (
	"bytes"
	"math"
	"strconv"
)

// lenientDigest returns a digest that ignores how Debezium rewrites a payload, and a hash of what it has ignored. With
// table.expand.json.payload, Debezium does this:
//
//	{"a":null,"b":[]}          {}                      null members and empty arrays are dropped
//	[{"a":1},{"b":2}]          [{"a":1,"b":null},…]    the objects in an array get each other's members
//	[0.12345678901234567890]   [0.12345678901234568]   a fraction becomes a double; an integer stays exact
//	[1,2.5]                    "[1,2.5]"               a payload with an array that has no schema stays a string
//
// Any other string differs from the JSON in it, or a relay that expands would agree with one that does not. Even
// without that option, Debezium prints a double in MySQL's JSON with other digits: 1e-7 becomes 0.00000009999….
func (d *digester) lenientDigest(key, value []byte) (_ digest, ignored int64) {
	d.lenient, d.ignored = true, 0
	hash := d.digest(key, value)
	d.lenient = false
	return hash, int64(d.ignored)
}

var (
	nullHash       = mix(tagWord, 'n')
	emptyArrayHash = mix(tagArray, 0)
)

// roundedNumber is like number, but rounds a fraction to a double.
func (d *digester) roundedNumber(text []byte, i int) (uint64, int) {
	exact, end := d.number(text, i)
	if end == invalid || !bytes.ContainsAny(text[i:end], ".eE") {
		return exact, end
	}
	double, err := strconv.ParseFloat(string(text[i:end]), 64)
	if err != nil {
		return exact, end
	}
	precision := -1
	if double == math.Trunc(double) { // all its digits, because the other relay may print it as an integer
		precision = 0
	}
	var buffer [32]byte
	rounded, _ := d.number(strconv.AppendFloat(buffer[:0], double, 'f', precision, 64), 0)
	d.ignored += exact - rounded
	return rounded, end
}

// schemaTypeOf returns one bit for the type that Debezium infers for an array's element, or 0 if it reveals none. An
// array has a schema if its elements reveal exactly one type.
func schemaTypeOf(element []byte, hash uint64) uint {
	first, i := nextToken(element, 0)
	switch {
	case hash == nullHash || hash == emptyArrayHash:
		return 0
	case first == '"':
		return 1 << 0
	case first == '{':
		return 1 << 1
	case first == '[':
		return 1 << 2
	case first == 't' || first == 'f':
		return 1 << 3
	case bytes.ContainsAny(element, ".eE"):
		return 1 << 4
	}
	if _, err := strconv.ParseInt(string(element[i:]), 10, 32); err == nil {
		return 1 << 5
	}
	return 1 << 6
}
