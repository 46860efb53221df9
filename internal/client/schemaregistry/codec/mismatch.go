package codec

import (
	"errors"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// A MismatchError reports why a payload does not fit a schema. It contains no payload values, so it may be logged.
type MismatchError struct {
	Path   string // such as $.items[2].price; * replaces a map key
	Reason string
}

func (e *MismatchError) Error() string {
	if e.Path == rootPath {
		return "payload: " + e.Reason
	}
	return "field " + e.Path + ": " + e.Reason
}

// IsAmbiguous reports whether err says that a payload has several meanings under a schema, rather than none: an object
// fits several records of a union, or the unit of a number is in doubt.
func IsAmbiguous(err error) bool {
	e, ok := errors.AsType[*MismatchError](err)
	return ok && (e.Reason == reasonSeveralRecords || strings.HasSuffix(e.Reason, foundSeconds))
}

const rootPath = "$"

// Reasons that the codecs of more than one schema format report.
const (
	reasonMissing = "a required field is missing"
	reasonUnknown = "the schema has no such field"
)

// Limits on the parts of a message.
const (
	maxNameLength   = 64
	maxPathSteps    = 16
	maxReasonLength = 300
)

// identifier matches a name that looks like a field's and can follow a dot in a path.
var identifier = regexp.MustCompile(`^[\pL_$@][\pL\pN_$-]*$`)

// mismatch returns the error for the value at tok. If member is not empty, the error is about that member of the value.
// member must come from the schema, because the error may be logged.
func (d *document) mismatch(tok int, member, reason string) *MismatchError {
	steps := d.pathTo(tok)
	if member != "" {
		steps = append(steps, memberStep(member))
	}
	if len(steps) > maxPathSteps { // keep both ends
		const half = maxPathSteps / 2
		steps = slices.Concat(steps[:half], []string{".…"}, steps[len(steps)-half+1:])
	}
	return &MismatchError{Path: rootPath + strings.Join(steps, ""), Reason: shorten(reason, maxReasonLength)}
}

// pathTo returns the steps from the root to the value at tok, such as .items, [2] and .price. At each level it
// descends into the first child that ends after tok, which is the one that contains it.
func (d *document) pathTo(tok int) []string {
	var steps []string
	parent := rootToken
	for parent < tok {
		if d.tokens[parent].kind == '[' {
			item := parent + 1
			index := 0
			for d.next(item) <= tok {
				item = d.next(item)
				index++
			}
			steps = append(steps, "["+strconv.Itoa(index)+"]")
			parent = item
			continue
		}

		// The parent is an object. The value of each member is the token after its key.
		key := parent + 1
		for d.next(key+1) <= tok {
			key = d.next(key + 1)
		}
		step := ".*" // the name may be data, such as a map's key
		if d.tokens[key].printable {
			step = memberStep(string(d.text(key)))
		}
		steps = append(steps, step)
		parent = key + 1
	}
	return steps
}

// revealUnknown lets the path show a member name that the schema lacks, unless it looks like data.
func (d *document) revealUnknown(key int) {
	name := d.text(key)
	d.tokens[key].printable = len(name) <= maxNameLength && identifier.Match(name)
}

// memberStep returns the step of a path for a member: .name, or ["a name"] if it is not an identifier.
func memberStep(name string) string {
	if len(name) <= maxNameLength && identifier.MatchString(name) {
		return "." + name
	}
	return "[" + strconv.Quote(shorten(name, maxNameLength)) + "]"
}

func shorten(text string, limit int) string {
	if len(text) <= limit {
		return text
	}
	return strings.ToValidUTF8(text[:limit], "") + "…"
}
