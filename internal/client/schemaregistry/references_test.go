package schemaregistry

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/sr"

	"github.com/outboxd/outboxd/internal/client/schemaregistry/codec"
)

// money returns a record whose only field defaults to cents.
func money(cents int) sr.Schema {
	return sr.Schema{Schema: fmt.Sprintf(`{"type":"record","name":"Money","fields":[{"name":"cents","type":"int","default":%d}]}`, cents)}
}

// holder returns a record whose only field, v, has the referenced type.
func holder(name string, of sr.SchemaReference) sr.Schema {
	text := fmt.Sprintf(`{"type":"record","name":%q,"fields":[{"name":"v","type":%q,"default":{}}]}`, name, of.Name)
	return sr.Schema{Schema: text, References: []sr.SchemaReference{of}}
}

func reference(name, subject string, version int) sr.SchemaReference {
	return sr.SchemaReference{Name: name, Subject: subject, Version: version}
}

func TestReferencesAndIDsBelongToAContext(t *testing.T) {
	r := newRig(t, Options{})
	for i, prefix := range []string{"", ":.prod:", ":.shared:"} {
		r.SeedSchema(prefix+"money", 1, 1, money(i))
		r.SeedSchema(prefix+"s", 1, 2, holder("Line", reference("Money", "money", 1)))
	}
	r.SeedSchema(":.prod:order", 1, 3, holder("Order", reference("Line", ":.shared:s", 1)))
	for subject, want := range map[string]string{"s": "000000000200", ":.prod:s": "000000000202", ":.prod:order": "000000000304"} {
		r.match(r.encode(r.cache.Encoder(codec.Avro, 0), subject, `{}`), want)
	}
	schemas := NewByID(r.cache.client)
	for subject, want := range map[string]string{"s": "000000000200", ":.prod:s": "000000000202", ":.shared:renamed": "000000000204"} {
		value, unusable, err := schemas.Encode(t.Context(), subject, 2, []byte(`{}`))
		r.match(fmt.Sprintf("%x|%s|%v", value, unusable, err), want+"||<nil>")
	}
}

func TestFirstReferenceOfANameWins(t *testing.T) {
	r := newRig(t, Options{})
	r.register("money", money(1))
	r.register("money", money(2))
	r.register("placed", holder("Placed", reference("Money", "money", 1)))
	r.register("refunded", holder("Refunded", reference("Money", "money", 2)))
	both := []sr.SchemaReference{reference("Placed", "placed", 1), reference("Refunded", "refunded", 1)}
	r.register("s", sr.Schema{Schema: `["Placed","Refunded"]`, References: both})
	r.expect(`{"Refunded":{}}`, "00000000050202")

	r.register("id", sr.Schema{Type: sr.TypeJSON, Schema: `{"type":"integer"}`})
	r.register("id", sr.Schema{Type: sr.TypeJSON, Schema: `{"type":"string"}`})
	r.register("key", sr.Schema{Type: sr.TypeJSON, Schema: `{"$ref":"id"}`, References: []sr.SchemaReference{reference("id", "id", 2)}})
	both = []sr.SchemaReference{reference("id", "id", 1), reference("key", "key", 1)}
	r.register("j", sr.Schema{Type: sr.TypeJSON, Schema: `{"$ref":"key"}`, References: both})
	r.match(r.encode(r.cache.Encoder(codec.JSONSchema, 0), "j", `1`), "000000000931")
}
