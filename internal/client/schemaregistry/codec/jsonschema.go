package codec

import (
	"errors"
	"fmt"
	"maps"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"
)

// rootURL identifies the schema being compiled. Relative references resolve against it.
const rootURL = "registry:///(schema)"

// maxNumberSize limits a number's length and exponent. The validator computes with exact fractions, which is slow for
// huge numbers and panics for the largest.
const maxNumberSize = 1000

// jsonCodec validates payloads against a JSON Schema.
type jsonCodec struct {
	schema   *jsonschema.Schema
	limit    *stepLimit      // ends a validation that would take exponential time
	declared map[string]bool // property names in the schema and its references

	// The field schema ignores the format keyword. withFormats is the same schema with that keyword enforced, or nil if
	// it has none. A payload is valid if it fits either, because ignoring formats can also reject one: if the
	// alternatives of a oneOf are a date and a uuid, then any string matches both, which oneOf forbids.
	withFormats *jsonschema.Schema
}

func compileJSONSchema(schema string, references []Reference) (Codec, error) {
	c := jsonCodec{limit: new(stepLimit), declared: make(map[string]bool)}
	loader := referenceLoader{byName: make(map[string]any), byID: make(map[string]any)}
	for _, r := range references {
		tree, err := jsonschema.UnmarshalJSON(strings.NewReader(r.Schema))
		if err != nil {
			return nil, fmt.Errorf("invalid JSON Schema in the reference %q: %w", r.Name, err)
		}
		loader.add(r.Name, tree)
		c.declare(tree)
	}
	tree, err := jsonschema.UnmarshalJSON(strings.NewReader(schema))
	if err != nil {
		return nil, fmt.Errorf("invalid JSON Schema: %w", err)
	}
	c.declare(tree)

	if err := c.compileVariants(tree, loader); err != nil {
		oneLine := strings.Join(strings.Fields(err.Error()), " ")
		return nil, fmt.Errorf("invalid JSON Schema: %s", oneLine)
	}
	return c, nil
}

// compileVariants sets c.schema and, if the schema has formats, c.withFormats.
func (c *jsonCodec) compileVariants(tree any, loader referenceLoader) error {
	var formats formatRemover // collects the subschemas of c.schema, so that their formats can be cleared below
	var err error
	c.schema, err = c.compile(tree, loader, &formats)
	if err != nil {
		// The registry may have accepted the schema only because Confluent's parser is more lenient.
		adaptToConfluent(tree)
		for _, reference := range loader.byName {
			adaptToConfluent(reference)
		}
		c.schema, err = c.compile(tree, loader, &formats)
		if err != nil {
			return err
		}
	}

	hadFormats := formats.remove()
	if !hadFormats {
		return nil
	}
	c.withFormats, err = c.compile(tree, loader, new(formatRemover)) // remove is not called, so these formats stay
	return err
}

func (c jsonCodec) compile(tree any, loader referenceLoader, formats *formatRemover) (*jsonschema.Schema, error) {
	compiler := jsonschema.NewCompiler()
	compiler.DefaultDraft(jsonschema.Draft7)
	compiler.UseRegexpEngine(compilePattern)
	compiler.UseLoader(loader) // the default loader reads files
	c.limit.install(compiler)
	formats.install(compiler)
	if err := compiler.AddResource(rootURL, tree); err != nil {
		return nil, err
	}
	return compiler.Compile(rootURL)
}

// declare collects the property names in a schema. They are not payload data, so errors may show them.
func (c jsonCodec) declare(tree any) {
	switch v := tree.(type) {
	case []any:
		for _, item := range v {
			c.declare(item)
		}
	case map[string]any:
		properties, _ := v["properties"].(map[string]any)
		for name := range properties {
			c.declared[name] = true
		}
		for _, member := range v {
			c.declare(member)
		}
	}
}

// Append validates payload, and appends it to dst unchanged.
func (c jsonCodec) Append(dst, payload []byte) ([]byte, error) {
	b := treeBuilders.Get().(*treeBuilder)
	mismatch := c.validate(b, payload)
	if b.release() {
		treeBuilders.Put(b)
	}
	if mismatch != nil {
		return dst, mismatch
	}
	return append(dst, payload...), nil
}

// validate parses payload into b, and returns nil if it fits the schema.
func (c jsonCodec) validate(b *treeBuilder, payload []byte) *MismatchError {
	d := &b.document
	if mismatch := d.parse(payload); mismatch != nil {
		return mismatch
	}
	for i := range d.tokens {
		if d.tokens[i].kind == numberToken && isHuge(d.text(i)) {
			return c.mismatch(d, i, "", fmt.Sprintf("the number's length or exponent exceeds %d", maxNumberSize))
		}
	}

	tree := b.tree()
	err := c.limit.run(c.schema, tree, len(d.tokens))
	if err == nil {
		return nil
	}
	if _, aborted := errors.AsType[abortedError](err); aborted {
		return &MismatchError{rootPath, err.Error()}
	}
	if c.withFormats != nil && c.limit.run(c.withFormats, tree, len(d.tokens)) == nil {
		return nil
	}

	var invalid *jsonschema.ValidationError
	if !errors.As(err, &invalid) {
		return &MismatchError{rootPath, "does not fit the schema"}
	}
	return c.explain(d, invalid)
}

// isHuge reports whether a number's length or exponent exceeds maxNumberSize.
func isHuge(number []byte) bool {
	parts, _ := splitNumber(number)
	return len(number) > maxNumberSize || max(parts.exponent, -parts.exponent) > maxNumberSize
}

// referenceLoader resolves URLs to a schema's registered references, and to nothing else.
type referenceLoader struct{ byName, byID map[string]any }

func (l referenceLoader) add(name string, tree any) {
	l.byName[strings.TrimSuffix(name, "#")] = tree
	object, _ := tree.(map[string]any)
	if id, ok := object["$id"].(string); ok {
		l.byID[strings.TrimSuffix(id, "#")] = tree
	}
}

// Load implements jsonschema.URLLoader. address is already resolved against the $id of the referring schema, so a
// relative name matches its end: the reference money.json serves https://example.com/money.json. The longest such name
// wins.
func (l referenceLoader) Load(address string) (any, error) {
	if tree, ok := l.byName[address]; ok {
		return tree, nil
	}
	if tree, ok := l.byID[address]; ok {
		return tree, nil
	}
	if unescaped, err := url.PathUnescape(address); err == nil {
		address = unescaped
	}

	var found any
	longest := 0
	for _, name := range slices.Sorted(maps.Keys(l.byName)) {
		if suffix := path.Clean("/" + name); len(suffix) > longest && strings.HasSuffix(address, suffix) {
			found = l.byName[name]
			longest = len(suffix)
		}
	}
	if longest == 0 {
		return nil, errors.New("it is not among the schema's references in the registry")
	}
	return found, nil
}

// knownDraft matches the values of $schema that the validator supports.
var knownDraft = regexp.MustCompile(`^(https?://)?json-schema\.org/(draft-0[467]/|draft/2019-09/|draft/2020-12/)?schema#?$`)

// adaptToConfluent applies two rules of Confluent's parser to a document: an unknown $schema means draft 7, and
// #/$defs also finds the members of definitions.
func adaptToConfluent(tree any) {
	root, _ := tree.(map[string]any)
	if draft, _ := root["$schema"].(string); !knownDraft.MatchString(draft) {
		delete(root, "$schema")
	}
	if definitions, ok := root["definitions"].(map[string]any); ok {
		merged := maps.Clone(definitions)
		own, _ := root["$defs"].(map[string]any)
		maps.Copy(merged, own)
		root["$defs"] = merged
	}
}

// A formatRemover stops the validator from enforcing the format keyword, for which it has no option in drafts before
// 2019-09. It collects every subschema during compilation, and remove then clears their formats.
type formatRemover struct{ subschemas []*jsonschema.Schema }

// install must be called before the compiler is used. It registers a vocabulary without keywords, only because the
// compiler calls that for each subschema.
func (r *formatRemover) install(compiler *jsonschema.Compiler) {
	compiler.RegisterVocabulary(&jsonschema.Vocabulary{
		URL: "urn:outboxd:format-annotation",
		Compile: func(ctx *jsonschema.CompilerContext, _ map[string]any) (none jsonschema.SchemaExt, _ error) {
			r.subschemas = append(r.subschemas, ctx.Enqueue(nil)) // the empty path is the current subschema
			return none, nil
		},
	})
}

// remove changes the compiled schema, and reports whether it enforced any format.
func (r *formatRemover) remove() (removed bool) {
	for _, s := range r.subschemas {
		removed = removed || s.Format != nil
		s.Format = nil
	}
	return removed
}
