package codec

import (
	"errors"
	"regexp"
	"sync"
	"time"

	"github.com/dlclark/regexp2/v2"
	"github.com/santhosh-tekuri/jsonschema/v6"
)

// stepsPerToken is the number of subschemas that may be applied for each JSON token of a payload. Every payload also
// gets baseBudget steps, whatever its size.
const stepsPerToken = 256

var errTooManySteps = errors.New("too many nested alternatives to validate")

// An abortedError is the value of a panic that ends a validation without a result.
type abortedError struct{ error }

// A stepLimit ends a validation that would take exponential time, as that of a deep payload against a recursive oneOf
// does. The validator cannot be canceled. The limit is therefore installed as an extension, which the validator calls
// for every subschema that it applies. When no steps are left it panics, and run recovers.
type stepLimit struct {
	mu   sync.Mutex // held for a whole validation, because all validations of a schema share left
	left int        // the remaining steps
}

// install must be called before the compiler is used.
func (l *stepLimit) install(compiler *jsonschema.Compiler) {
	compiler.AssertVocabs()
	compiler.RegisterVocabulary(&jsonschema.Vocabulary{
		URL:     "urn:outboxd:step-limit",
		Compile: func(*jsonschema.CompilerContext, map[string]any) (jsonschema.SchemaExt, error) { return l, nil },
	})
}

// Validate implements jsonschema.SchemaExt.
func (l *stepLimit) Validate(*jsonschema.ValidatorContext, any) {
	l.left--
	if l.left < 0 {
		panic(abortedError{errTooManySteps})
	}
}

// run returns the result of validating a payload of so many tokens against schema, or an abortedError.
func (l *stepLimit) run(schema *jsonschema.Schema, tree any, tokens int) (err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	defer func() {
		switch cause := recover().(type) {
		case nil:
		case abortedError:
			err = cause
		default:
			panic(cause)
		}
	}()
	l.left = baseBudget + stepsPerToken*tokens
	return schema.Validate(tree)
}

const matchTimeout = time.Second

var errSlowPattern = errors.New("a pattern of the schema takes too long to match")

// compilePattern uses Go's engine, which takes linear time, unless the pattern needs more, such as a lookahead.
func compilePattern(pattern string) (jsonschema.Regexp, error) {
	if linear, err := regexp.Compile(pattern); err == nil {
		return linear, nil
	}
	compiled, err := regexp2.Compile(pattern, regexp2.RE2)
	if err != nil {
		return nil, err
	}
	compiled.MatchTimeout = matchTimeout
	return backtrackingPattern{compiled}, nil
}

// A backtrackingPattern is a pattern that Go's engine cannot compile. It may take exponential time, so each match has
// a timeout.
type backtrackingPattern struct{ *regexp2.Regexp }

// MatchString aborts the validation after two timeouts. A single one may only mean that the process was suspended.
func (p backtrackingPattern) MatchString(s string) bool {
	for range 2 {
		if matches, err := p.Regexp.MatchString(s); err == nil {
			return matches
		}
	}
	panic(abortedError{errSlowPattern}) // stepLimit.run recovers; the library's own error would quote the payload
}
