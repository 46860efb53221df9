package compare

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/big"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
)

// areEqual compares an event with a record of the same id.
func areEqual(t *testing.T, event Event, record Record) bool {
	t.Helper()
	c, err := New(Options{Dir: t.TempDir()})
	must(t, err)
	defer c.Close()
	event.Topic, event.ID = "t", []byte("1")
	record.Topic, record.ID = "t", []byte("1")
	c.SetExtents([]Extent{{Topic: "t", End: 1}}, nil)
	must(t, c.AddEvent(&event))
	must(t, c.AddRecord(&record))
	report, err := c.Compare(caughtUp)
	must(t, err)
	return report.Matched == 1 && len(report.Counts) == 0
}

var deep = strings.Repeat("[", 100_000) + strings.Repeat("]", 100_000)

var equalValues = map[string][2]string{
	"spacing":             {`{"n": 1, "list": [true, null]}`, " {\"n\":1,\r\n\t\"list\":[ true ,null]}\n"},
	"order of members":    {`{"a":1,"b":{"c":2,"d":3}}`, `{"b":{"d":3,"c":2},"a":1}`},
	"escapes":             {`{"ü":"a/b\n\"日本🎉"}`, `{"\u00fc":"\u0061\/b\u000A\u0022\u65e5本\ud83c\udf89"}`},
	"notation of numbers": {`[100, 10.50, 0.0000001, 0, -1200]`, `[1e2, 10.5, 1.0E-7, -0.0, -1.2e+3]`},
	"JSON in a string":    {`"{\"a\": 1, \"b\": \"\\u00fc\"}"`, `"{\"b\":\"ü\",\"a\":1}"`},
	"JSON in a member":    {`{"payload":"[1, 2]"}`, `{"payload":"[1,2]"}`},
	"too deep":            {deep, deep},
}

var differentValues = map[string][2]string{
	"string":                 {`{"a":"x"}`, `{"a":"y"}`},
	"space in a string":      {`{"a":"x y"}`, `{"a":"x  y"}`},
	"number":                 {`[1.5]`, `[1.6]`},
	"last of 20 digits":      {`[12345678901234567890]`, `[12345678901234567891]`},
	"sign":                   {`[1]`, `[-1]`},
	"magnitude":              {`[10]`, `[100]`},
	"huge exponent":          {`[1e99999999999999999998]`, `[1e99999999999999999999]`},
	"number and string":      {`[1]`, `["1"]`},
	"order of elements":      {`[1,2]`, `[2,1]`},
	"nesting":                {`[[1],2]`, `[[1,2]]`},
	"name":                   {`{"a":1}`, `{"b":1}`},
	"name and value":         {`{"a":"b"}`, `{"b":"a"}`},
	"swapped values":         {`{"a":1,"b":2}`, `{"a":2,"b":1}`},
	"missing member":         {`{"a":1,"b":false}`, `{"a":1}`},
	"member and null":        {`{"a":1}`, `{"a":null}`},
	"empty object":           {`{"a":{}}`, `{}`},
	"null element":           {`[1,null]`, `[1]`},
	"object and array":       {`{}`, `[]`},
	"JSON and its string":    {`{"a":[1,null,2],"b":[]}`, `"{\"a\":[1,null,2],\"b\":[]}"`},
	"unpaired surrogates":    {`["\ud800"]`, `["\ud801"]`},
	"invalid UTF-8":          {"[\"\xfe\"]", "[\"\xff\"]"},
	"text":                   {`a b`, `a  b`},
	"text like a number":     {`1.10`, `1.1`},
	"text after JSON":        {`{} a`, `{} b`},
	"spacing of broken JSON": {`{"a": 1,}`, `{"a":1,}`},
	"null and empty":         {`null`, ``},
	"spacing, too deep":      {deep, deep + " "},
}

// rewrittenValues differ only in how Debezium rewrites a payload.
var rewrittenValues = map[string][2]string{
	"null member":          {`{"a":1,"b":null}`, `{"a":1}`},
	"empty array":          {`{"a":1,"b":[]}`, `{"a":1}`},
	"digits":               {`[0.12345678901234567890123]`, `[0.12345678901234568]`},
	"MySQL's small double": {`[0.0000001]`, `[0.0000000999999999999999954748111825886258685613938723690807819366455078125]`},
	"MySQL's large double": {`[1e23]`, `[99999999999999991611392]`},
	"added null":           {`[{"a":1},{"b":2}]`, `[{"a":1,"b":null},{"a":null,"b":2}]`},
	"mixed array":          {`{"a": [1, 2.5]}`, `"{\"a\": [1, 2.5]}"`},
	"array of nulls":       {`{"payload":{"a":[null]}}`, `{"payload":"{\"a\":[null]}"}`},
	"only an empty array":  {`[]`, `"[]"`},
}

func TestJSONIsComparedAsData(t *testing.T) {
	t.Parallel()
	check := func(values map[string][2]string, want bool) {
		for name, pair := range values {
			equal := areEqual(t, Event{Value: []byte(pair[0])}, Record{Value: []byte(pair[1])})
			expect.Equal(t, name+": equal", equal, want)
		}
	}
	check(equalValues, true)
	check(differentValues, false)
	check(rewrittenValues, false)
}

func TestRelaysAgreeApartFromHowDebeziumRewritesPayloads(t *testing.T) {
	t.Parallel()
	check := func(values map[string][2]string, altered, rewritten int64) {
		for name, pair := range values {
			c, err := New(Options{Dir: t.TempDir(), OtherRelay: true})
			must(t, err)
			must(t, c.AddRecordAsEvent(&Record{Topic: "t", ID: []byte("1"), Value: []byte(pair[0])}))
			must(t, c.AddRecord(&Record{Topic: "t", ID: []byte("1"), Value: []byte(pair[1])}))
			report, err := c.Compare(nil)
			must(t, err)
			c.Close()
			expect.Equal(t, name+": altered events", report.Counts[Altered], altered)
			expect.Equal(t, name+": rewritten events", report.Rewritten, rewritten)
		}
	}
	check(equalValues, 0, 0)
	check(rewrittenValues, 0, 1)
	check(differentValues, 1, 0)
}

func TestKeysAndTombstonesAreComparedExactly(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		event  Event
		record Record
	}{
		"spacing of a key":    {Event{Key: []byte(`{"a": 1}`)}, Record{Key: []byte(`{"a":1}`)}},
		"null and empty key":  {Event{}, Record{Key: []byte{}}},
		"tombstone and empty": {Event{}, Record{Value: []byte{}}},
		"tombstone and null":  {Event{}, Record{Value: []byte("null")}},
		"key and value":       {Event{Key: []byte("a"), Value: []byte("b")}, Record{Key: []byte("b"), Value: []byte("a")}},
	} {
		expect.Equal(t, name+": equal", areEqual(t, c.event, c.record), false)
	}
}

func TestDigestDoesNotAllocate(t *testing.T) {
	var d digester
	value := []byte(`{"a": "\u00fc\n", "b": [1.50, 1e2, null], "c": "{\"d\": \"\\n\"}"}`)
	expect.Equal(t, "allocations", testing.AllocsPerRun(10, func() { d.digest(nil, value) }), 0)
}

// FuzzDigest checks that two values have the same digest just if encoding/json finds the same data in them.
func FuzzDigest(f *testing.F) {
	for _, values := range []map[string][2]string{equalValues, differentValues, rewrittenValues} {
		for _, pair := range values {
			if len(pair[0]) < maxDepth {
				f.Add([]byte(pair[0]), []byte(pair[1]))
			}
		}
	}
	// The digester takes the first three for text, and keeps invalid UTF-8, which encoding/json replaces.
	isExotic := func(text []byte) bool { return len(text) > maxDepth || exotic.Match(text) || !utf8.Valid(text) }
	f.Fuzz(func(t *testing.T, a, b []byte) {
		var d digester
		d.lenientDigest(nil, a)
		_, isJSON := d.document(a, 0)
		expect.Equal(t, "bytes left on the stack", len(d.scratch), 0)
		if isJSON && !json.Valid(a) {
			t.Fatalf("%q is taken for JSON", a)
		}
		if isExotic(a) || isExotic(b) {
			return
		}
		dataA, ok := canonical(a)
		expect.Equal(t, "is JSON", isJSON, ok)
		var indented bytes.Buffer
		if ok && json.Indent(&indented, a, "", "\t") == nil {
			expect.Equal(t, "digest after indenting", d.digest(nil, indented.Bytes()), d.digest(nil, a))
		}
		dataB, _ := canonical(b)
		expect.Equal(t, dataA+" equals "+dataB, d.digest(nil, a) == d.digest(nil, b), dataA == dataB)
	})
}

var exotic = regexp.MustCompile(`(?i)ud[89a-f]|\de[-+]?\d{4}`) // surrogates and large exponents

// canonical returns the same text for all values that should be equal.
func canonical(text []byte) (_ string, isJSON bool) {
	if !json.Valid(text) || !bytes.ContainsAny(bytes.TrimSpace(text)[:1], `{["`) {
		return fmt.Sprintf("bytes %t %q", text == nil, text), false
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	return canonicalValue(decoder), true
}

func canonicalValue(decoder *json.Decoder) string {
	token, _ := decoder.Token()
	switch token := token.(type) {
	case json.Delim:
		var parts []string
		for decoder.More() {
			var name json.Token
			if token == '{' {
				name, _ = decoder.Token()
			}
			parts = append(parts, fmt.Sprintf("%q:%s", name, canonicalValue(decoder)))
		}
		if token == '{' {
			slices.Sort(parts)
		}
		closing, _ := decoder.Token()
		return fmt.Sprint(token, parts, closing)
	case json.Number:
		number, _ := new(big.Rat).SetString(string(token))
		return number.String()
	case string:
		if inner, ok := canonical([]byte(token)); ok && (token[0] == '{' || token[0] == '[') {
			return "string(" + inner + ")"
		}
		return strconv.Quote(token)
	}
	return fmt.Sprint(token)
}

// order returns a payload with the given number of items, of about 100 bytes each, as jsonb prints it.
func order(items int) []byte {
	list := make([]string, items)
	for i := range list {
		list[i] = fmt.Sprintf(`{"sku": "406c07f3-26f0-%04d", "name": "Blue widget, large", "gift": false, "price": 10.50, "quantity": %d}`, i, i)
	}
	return []byte(`{"id": 1234567, "items": [` + strings.Join(list, ", ") + `], "customer": "Zoë Müller"}`)
}

func BenchmarkCompareEqualRecords(b *testing.B) {
	for _, items := range []int{0, 2, 10, 150} {
		value := order(items)
		b.Run(fmt.Sprint(len(value), "B"), func(b *testing.B) {
			b.ReportAllocs()
			c, err := New(Options{Dir: b.TempDir(), OnlyBytes: true})
			if err != nil {
				b.Fatal(err)
			}
			defer c.Close()
			for i := range int64(b.N) {
				id, key := strconv.AppendInt(nil, i, 10), strconv.AppendInt(nil, i%1000, 10)
				_ = c.AddEvent(&Event{Topic: "t", ID: id, Key: key, Value: value})
				_ = c.AddRecord(&Record{Topic: "t", Offset: i, ID: id, Key: key, Value: value})
			}
			if report, err := c.Compare(caughtUp); err != nil || report.Matched != int64(b.N) {
				b.Fatalf("%d of %d matched: %v", report.Matched, b.N, err)
			}
		})
	}
}

func TestComparisonOfBytesSaysWhenItDoesNotSuffice(t *testing.T) {
	t.Parallel()
	for value, want := range map[string]bool{`{"n": 1}`: false, `{"n":1}`: true} {
		c, err := New(Options{Dir: t.TempDir(), OnlyBytes: true})
		require.NoError(t, "begin", err)
		t.Cleanup(c.Close)
		require.NoError(t, "add the event", c.AddEvent(&Event{Topic: "t", ID: []byte("1"), Key: []byte("k"), Value: []byte(`{"n": 1}`)}))
		require.NoError(t, "add the record", c.AddRecord(&Record{Topic: "t", ID: []byte("1"), Key: []byte("k"), Value: []byte(value)}))
		report, err := c.Compare(caughtUp)
		require.NoError(t, "compare", err)
		expect.Equal(t, "BytesDiffer for "+value, report.BytesDiffer, want)
	}
}
