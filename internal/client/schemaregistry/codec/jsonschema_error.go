package codec

import (
	"cmp"
	"fmt"
	"math/big"
	"slices"
	"strconv"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"github.com/santhosh-tekuri/jsonschema/v6/kind"
)

// explain reports one cause of a failed validation. The validator's own messages quote the payload.
func (c jsonCodec) explain(d *document, err *jsonschema.ValidationError) *MismatchError {
	cause := mainCause(err)
	i := 0
	for _, step := range cause.InstanceLocation {
		i = d.child(i, step)
	}
	switch k := cause.ErrorKind.(type) {
	case *kind.Required:
		return c.mismatch(d, i, k.Missing[0], reasonMissing)
	case *kind.Dependency:
		return c.mismatch(d, i, k.Missing[0], reasonMissing)
	case *kind.DependentRequired:
		return c.mismatch(d, i, k.Missing[0], reasonMissing)
	case *kind.AdditionalProperties:
		if value := d.child(i, slices.Min(k.Properties)); value != i {
			d.revealUnknown(value - 1)
			return c.mismatch(d, value, "", reasonUnknown)
		}
	case *kind.FalseSchema:
		if strings.HasSuffix(cause.SchemaURL, "/unevaluatedProperties") && i > 0 {
			d.revealUnknown(i - 1)
			return c.mismatch(d, i, "", reasonUnknown)
		}
	case *kind.Type:
		return c.mismatch(d, i, "", "expected "+strings.Join(k.Want, " or ")+", found "+d.describe(i))
	}
	return c.mismatch(d, i, "", expectation(cause.ErrorKind))
}

// mismatch is like document.mismatch, with the names that the schema declares shown in the path.
func (c jsonCodec) mismatch(d *document, i int, member, reason string) *MismatchError {
	for j, t := range d.tokens[:i] {
		if t.kind == '"' && c.declared[string(d.text(j))] {
			d.tokens[j].printable = true
		}
	}
	return d.mismatch(i, member, reason)
}

// mainCause selects the deepest error, which among alternatives is most likely from the intended one.
// The choice does not depend on the order of the causes, which is random.
func mainCause(err *jsonschema.ValidationError) *jsonschema.ValidationError {
	alternatives := false
	switch err.ErrorKind.(type) {
	case *kind.AnyOf, *kind.OneOf:
		alternatives = true
	case *kind.Schema, *kind.Group, *kind.Reference, *kind.AllOf:
	default:
		return err
	}
	if len(err.Causes) == 0 {
		return err
	}
	var causes, others []*jsonschema.ValidationError
	var types []string
	for _, nested := range err.Causes {
		cause := mainCause(nested)
		causes = append(causes, cause)
		if k, ok := cause.ErrorKind.(*kind.Type); ok && len(cause.InstanceLocation) == len(err.InstanceLocation) {
			types = append(types, k.Want...)
		} else {
			others = append(others, cause)
		}
	}
	if alternatives { // one for another JSON type was not the intended one
		causes = others
		if len(others) == 0 {
			slices.Sort(types)
			return &jsonschema.ValidationError{InstanceLocation: err.InstanceLocation, ErrorKind: &kind.Type{Want: slices.Compact(types)}}
		}
	}
	return slices.MinFunc(causes, func(a, b *jsonschema.ValidationError) int {
		return cmp.Or(len(b.InstanceLocation)-len(a.InstanceLocation), slices.Compare(a.InstanceLocation, b.InstanceLocation),
			cmp.Compare(a.SchemaURL, b.SchemaURL))
	})
}

// expectation describes a violated keyword, using only what the schema says.
func expectation(violated jsonschema.ErrorKind) string {
	switch k := violated.(type) {
	case *kind.Enum:
		return "expected one of the values of its enum"
	case *kind.Const:
		return "expected the value of its const"
	case *kind.Pattern:
		return "expected a match for the pattern " + strconv.Quote(k.Want)
	case *kind.Minimum:
		return "expected at least " + formatBound(k.Want)
	case *kind.Maximum:
		return "expected at most " + formatBound(k.Want)
	case *kind.ExclusiveMinimum:
		return "expected more than " + formatBound(k.Want)
	case *kind.ExclusiveMaximum:
		return "expected less than " + formatBound(k.Want)
	case *kind.MultipleOf:
		return "expected a multiple of " + formatBound(k.Want)
	case *kind.MinLength:
		return fmt.Sprintf("expected a length of at least %d", k.Want)
	case *kind.MaxLength:
		return fmt.Sprintf("expected a length of at most %d", k.Want)
	case *kind.MinItems:
		return fmt.Sprintf("expected a length of at least %d", k.Want)
	case *kind.MaxItems:
		return fmt.Sprintf("expected a length of at most %d", k.Want)
	case *kind.OneOf:
		return "fits more than one alternative of oneOf"
	case *kind.Not, *kind.FalseSchema:
		return "the schema forbids this value"
	}
	if keywords := violated.KeywordPath(); len(keywords) > 0 {
		return "violates the schema's " + keywords[0]
	}
	return "does not fit the schema"
}

func formatBound(r *big.Rat) string {
	places, _ := r.FloatPrec()
	return r.FloatString(places)
}

// child returns the token of the member or item of token i that step names, or i if there is none.
func (d *document) child(i int, step string) int {
	for at, index := i+1, 0; at < d.next(i); at, index = d.next(at), index+1 {
		if d.tokens[i].kind == '[' && strconv.Itoa(index) == step {
			return at
		}
		if d.tokens[i].kind == '{' && index%2 == 0 && string(d.text(at)) == step {
			return at + 1
		}
	}
	return i
}
