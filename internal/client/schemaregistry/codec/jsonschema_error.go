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

// explain reports one cause of a failed validation. It writes its own message, because the validator's would quote
// the payload.
func (c jsonCodec) explain(d *document, err *jsonschema.ValidationError) *MismatchError {
	cause := mainCause(err)

	// Walk from the root to the offending value. A member's name is the token before it.
	tok := rootToken
	for _, step := range cause.InstanceLocation {
		tok = d.child(tok, step)
	}

	switch violated := cause.ErrorKind.(type) {
	case *kind.Required:
		return c.mismatch(d, tok, violated.Missing[0], reasonMissing)
	case *kind.Dependency:
		return c.mismatch(d, tok, violated.Missing[0], reasonMissing)
	case *kind.DependentRequired:
		return c.mismatch(d, tok, violated.Missing[0], reasonMissing)
	case *kind.AdditionalProperties:
		if value := d.child(tok, slices.Min(violated.Properties)); value != tok {
			d.revealUnknown(value - 1) // lets the message show the member's name
			return c.mismatch(d, value, "", reasonUnknown)
		}
	case *kind.FalseSchema:
		if strings.HasSuffix(cause.SchemaURL, "/unevaluatedProperties") && tok > 0 {
			d.revealUnknown(tok - 1)
			return c.mismatch(d, tok, "", reasonUnknown)
		}
	case *kind.Type:
		return c.mismatch(d, tok, "", "expected "+strings.Join(violated.Want, " or ")+", found "+d.describe(tok))
	}
	return c.mismatch(d, tok, "", expectation(cause.ErrorKind))
}

// mismatch returns the error for the value at tok or, if member is not "", for that member of it. It first marks the
// names that the schema declares as safe to show.
func (c jsonCodec) mismatch(d *document, tok int, member, reason string) *MismatchError {
	for j, t := range d.tokens[:tok] {
		if t.kind == '"' && c.declared[string(d.text(j))] {
			d.tokens[j].printable = true
		}
	}
	return d.mismatch(tok, member, reason)
}

// mainCause selects the error that lies deepest in the payload. If every alternative of an anyOf or oneOf fails, the
// one that matched furthest is probably the one that was meant. The choice does not depend on the order of the causes,
// which is random.
func mainCause(err *jsonschema.ValidationError) *jsonschema.ValidationError {
	alternatives := false
	switch err.ErrorKind.(type) {
	case *kind.AnyOf, *kind.OneOf:
		alternatives = true
	case *kind.Schema, *kind.Group, *kind.Reference, *kind.AllOf: // these only group their causes
	default:
		return err
	}
	if len(err.Causes) == 0 {
		return err
	}

	var causes []*jsonschema.ValidationError
	var wantedTypes []string
	for _, nested := range err.Causes {
		cause := mainCause(nested)

		// An alternative for another JSON type was not the intended one. If a value may be null or an object, and an
		// object lacks a field, then "expected null" does not help.
		typeError, isTypeError := cause.ErrorKind.(*kind.Type)
		wrongType := isTypeError && len(cause.InstanceLocation) == len(err.InstanceLocation)
		if alternatives && wrongType {
			wantedTypes = append(wantedTypes, typeError.Want...)
		} else {
			causes = append(causes, cause)
		}
	}

	if len(causes) == 0 { // every alternative is for another type, so list them all
		slices.Sort(wantedTypes)
		return &jsonschema.ValidationError{
			InstanceLocation: err.InstanceLocation,
			ErrorKind:        &kind.Type{Want: slices.Compact(wantedTypes)},
		}
	}
	return slices.MinFunc(causes, deepestFirst)
}

// deepestFirst orders errors by their depth in the payload, and breaks ties by their location there and in the schema.
func deepestFirst(a, b *jsonschema.ValidationError) int {
	return cmp.Or(
		len(b.InstanceLocation)-len(a.InstanceLocation),
		slices.Compare(a.InstanceLocation, b.InstanceLocation),
		cmp.Compare(a.SchemaURL, b.SchemaURL),
	)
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
