package codec

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"math"
	"math/big"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"github.com/twmb/avro"
)

// everything has an optional field for most types.
var everything = record("Everything",
	`int ["null","int"]`, `long ["long","null"]`, `float ["null","float"]`, `double ["null","double"]`, `bytes ["null","bytes"]`,
	`scalar ["null","boolean","string","double","long"]`, `color ["null",`+color+`]`, `pair ["null",`+pair+`]`,
	`decimal ["null",{"type":"bytes","logicalType":"decimal","precision":40,"scale":6}]`, `money ["null",`+fixedMoney+`]`,
	`date ["null",`+logical("int", "date")+`]`, `millis ["null",`+logical("long", "timestamp-millis")+`]`,
	`nanos ["null",`+logical("long", "timestamp-nanos")+`]`, `uuid ["null",`+logical("string", "uuid")+`]`,
	`map ["null",{"type":"map","values":["null","long"]}]`,
	`items ["null",{"type":"array","items":["Everything",`+record("Other", `other "string"`)+`]}]`)

// randomValue returns an Everything twice: as the library takes it, and as an application's JSON.
func randomValue(r *rand.Rand, depth int) (native map[string]any, text string) {
	native = make(map[string]any)
	var members []string
	add := func(name string, value, written any) {
		if r.IntN(3) == 0 {
			native[name] = nil
			return
		}
		encoded, _ := json.Marshal(written)
		native[name], members = value, append(members, fmt.Sprintf("%q: %s", name, encoded))
	}
	same := func(name string, value any) { add(name, value, value) }
	long := func() int64 { return int64(r.Uint64()) >> r.IntN(64) }
	zone := time.FixedZone("", (r.IntN(96)-48)*900)

	same("int", int32(long()))
	same("long", long())
	same("float", float32(math.Ldexp(r.NormFloat64(), r.IntN(200)-100)))
	same("double", math.Ldexp(r.NormFloat64(), r.IntN(200)-100))
	same("bytes", big.NewInt(long()).Bytes())
	same("scalar", []any{true, false, long(), 0.5, string([]rune{r.Int32N(0x80), r.Int32N(0xd800), 0x1f600})}[r.IntN(5)])
	same("color", "GREEN")
	same("pair", []byte{byte(long()), byte(long())})
	same("uuid", fmt.Sprintf("%08x-0000-4000-8000-00000000000a", r.Uint32()))
	same("map", map[string]any{"a\n" + strconv.Itoa(r.Int()): long()}) // the library writes entries in random order
	decimal := new(big.Rat).SetFrac(new(big.Int).Mul(big.NewInt(long()), big.NewInt(long())), big.NewInt(1e6))
	add("decimal", decimal, json.Number(decimal.FloatString(6+r.IntN(3))))
	cents := big.NewRat(long()%1e9, 100)
	add("money", cents, cents.FloatString(2))
	day := time.Unix(long()%700_000*secondsPerDay, 0).UTC()
	add("date", day, day.Format(time.DateOnly))
	same("millis", time.UnixMilli(long()%6e13).In(zone))
	same("nanos", time.Unix(0, long()).In(zone))
	items, written := []any{}, []json.RawMessage{}
	for range r.IntN(depth + 1) {
		item, text := randomValue(r, depth-1)
		items = append(items, map[string]any{"Everything": item}, map[string]any{"Other": map[string]any{"other": "x"}})
		written = append(written, json.RawMessage(text), json.RawMessage(`{"other":"x"}`))
	}
	add("items", items, written)

	r.Shuffle(len(members), func(i, j int) { members[i], members[j] = members[j], members[i] })
	return native, "{" + strings.Join(members, ",\n ") + "}"
}

func TestAvroMatchesLibraryEncoder(t *testing.T) {
	c, library := mustCompile(t, Avro, everything), avro.MustParse(everything)
	var wg sync.WaitGroup
	for seed := range uint64(4) {
		wg.Go(func() {
			r := rand.New(rand.NewPCG(seed, 0))
			for range 300 {
				native, text := randomValue(r, 2)
				want, libraryErr := library.Encode(native)
				if got, err := c.Append(nil, []byte(text)); err != nil || libraryErr != nil || !bytes.Equal(got, want) {
					t.Errorf("%s:\n got %x, %v\nwant %x, %v", text, got, err, want, libraryErr)
					return
				}
			}
		})
	}
	wg.Wait()
}

// FuzzAvro checks that the library decodes each accepted payload to the values that were written.
func FuzzAvro(f *testing.F) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 10 {
		_, text := randomValue(r, 1)
		f.Add(text)
	}
	for _, name := range []string{"long", "double", "decimal", "millis", "scalar"} {
		for _, value := range []string{`-1.50e+3`, `"0.1"`, `"2001-02-03 04:05+06"`, `"2001-02-03T04:05:06.0009Z"`, `{"long":1}`} {
			f.Add(fmt.Sprintf(`{%q:%s}`, name, value))
		}
	}
	c, library := mustCompile(f, Avro, everything), avro.MustParse(everything)
	f.Fuzz(func(t *testing.T, payload string) {
		out, err := appendAfterHeader(t, c, payload)
		if err != nil {
			if len(err.Error()) > 2000 {
				t.Fatalf("long error: %v", err)
			}
			return
		}
		written, err := jsonschema.UnmarshalJSON(strings.NewReader(payload))
		if err != nil {
			t.Fatalf("accepted invalid JSON: %v", err)
		}
		var decoded any
		if rest, err := library.Decode(out, &decoded); err != nil || len(rest) > 0 || !agrees(decoded, written) {
			t.Fatalf("decoded %v with %d bytes left: %v", decoded, len(rest), err)
		}
	})
}

// agrees reports whether a decoded Avro value means the same as a JSON value.
func agrees(decoded, written any) bool {
	if wrapper, ok := written.(map[string]any); ok && len(wrapper) == 1 {
		for _, inner := range wrapper {
			if agrees(decoded, inner) {
				return true
			}
		}
	}
	text := fmt.Sprint(written)
	switch d := decoded.(type) {
	case map[string]any:
		members, ok := written.(map[string]any)
		for name, value := range members {
			_, present := d[name]
			ok = ok && (present || value == nil)
		}
		for name, value := range d {
			ok = ok && agrees(value, members[name])
		}
		return ok
	case []any:
		items, ok := written.([]any)
		return ok && slices.EqualFunc(d, items, agrees)
	case int32, int64, *big.Rat:
		want, ok := new(big.Rat).SetString(text)
		got, _ := new(big.Rat).SetString(fmt.Sprint(d))
		return ok && got.Cmp(want) == 0 || !ok && got.Sign() == 0 // zero with an exponent beyond math/big
	case float32:
		want, err := strconv.ParseFloat(text, 32)
		return err == nil && (float64(d) == want || text == "NaN")
	case float64:
		want, err := strconv.ParseFloat(text, 64)
		return err == nil && (d == want || text == "NaN")
	case []byte:
		want, err := base64.StdEncoding.DecodeString(text)
		return err == nil && bytes.Equal(d, want)
	case time.Time:
		if _, isNumber := written.(json.Number); isNumber {
			return agrees(d.Unix()/secondsPerDay, written) || agrees(d.UnixMilli(), written) || agrees(d.UnixNano(), written)
		}
		text = strings.ToUpper(strings.Replace(text, " ", "T", 1))
		for _, clock := range []string{"", "T15:04", "T15:04:05"} {
			for _, offset := range []string{"", "Z07", "Z0700", "Z07:00"} {
				if want, err := time.Parse(time.DateOnly+clock+offset, text); err == nil {
					return want.Equal(d) || want.Truncate(time.Millisecond).Equal(d)
				}
			}
		}
		return false
	}
	return decoded == written
}

// FuzzSchemaOfAvro checks that the library can decode what the codec writes, for any schema that both accept.
func FuzzSchemaOfAvro(f *testing.F) {
	for _, c := range valueCases {
		f.Add(record("R", "v "+c.schema), `{"v":`+c.value+`}`)
	}
	f.Fuzz(func(t *testing.T, schema, payload string) {
		root, err := parseAvro(schema, nil)
		if err != nil || root.base == kindBytes {
			return
		}
		out, mismatch := appendAfterHeader(t, avroCodec{root}, payload)
		library, err := avro.Parse(schema)
		if mismatch != nil || err != nil || strings.Contains(schema, "big-decimal") { // the library limits its scale
			return
		}
		var decoded any
		if rest, err := library.Decode(out, &decoded); err != nil || len(rest) > 0 {
			t.Fatalf("decoded %x with %d bytes left: %v", out, len(rest), err)
		}
	})
}
