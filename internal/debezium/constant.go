package debezium

import (
	"regexp"
	"slices"

	"github.com/outboxd/outboxd/internal/config"
)

// InsertHeader infers a type from its literal, and the header converter prints the typed value. So 1.0 is sent as 1,
// and 1,2 too.
var (
	// typedLiteral matches all that it may take for something other than a string: a keyword, an array or a map, a
	// date, and a number up to the first delimiter.
	typedLiteral = regexp.MustCompile(`^(?:(?:null|true|false)$|[\[{]|\d+-\d+-\d+(?:$|[T,:\]}])|[+-]?(?:\p{Nd}+\.?\p{Nd}*|\.\p{Nd}+)(?:[eE][+-]?\d+)?\s*(?:$|[,:\[\]{}"]))`)
	// plainLiteral matches typed values that the converters other than JsonConverter print as they are written. A float
	// keeps six digits.
	plainLiteral = regexp.MustCompile(`^(?:true|false|0|-?[1-9]\d*|[1-9]\d{0,2}\.\d{0,2}[1-9])$`)
)

// readConstants returns the placements for the InsertHeader steps, and the options that they come from.
func (m *mapping) readConstants() (constants []config.Placement, from []string) {
	for _, s := range m.inserts {
		constant, ok := m.readConstant(s)
		if !ok {
			continue
		}
		name := constant.HeaderName()
		repeatsID := name == "id" && !slices.Contains(m.dropHeaders, name)
		if repeatsID || slices.ContainsFunc(slices.Concat(m.placed, constants), func(p config.Placement) bool { return p.HeaderName() == name }) {
			m.rejectf(s.prefix+"header", "adds a second header %s, but outboxd sends each header once: give it another name with --set", name)
			continue
		}
		constants = append(constants, constant)
		from = append(from, s.prefix+"header", s.prefix+"value.literal")
	}
	return constants, from
}

// readConstant returns the placement for an InsertHeader step. ok is false if it has refused the step.
func (m *mapping) readConstant(s step) (p config.Placement, ok bool) {
	header, literal := s.prefix+"header", s.prefix+"value.literal"
	name, value := m.take(header, ""), m.take(literal, "")
	if m.unresolved[header] || m.unresolved[literal] { // the placeholder is passed on
		return config.Placement{Column: name, Place: "header=" + value}, true
	}

	_, hasLiteral := m.options[literal]
	isText := !typedLiteral.MatchString(value)
	isJSON := m.headerFormat == "connect-json" || m.headerFormat == "connect-json-schema"
	p, ok = config.ConstantHeader(name, value)
	switch {
	case !ok:
		m.reject(header, "is empty or has a space, a colon or a comma, so OUTBOXD_COLUMN_PLACEMENT cannot name it: if consumers accept another name, pass it with --set")
	case !hasLiteral:
		m.rejectf(literal, "is not set, although InsertHeader requires it: pass %s", setFlag(literal, "VALUE"))
	case !isText && (isJSON || !plainLiteral.MatchString(value)):
		m.rejectf(literal, "is a number, a date or another value that Kafka Connect may rewrite, whereas outboxd's constants are strings: look at the header of a record, and add %s:header=VALUE to %s%sCOLUMN_PLACEMENT",
			name, config.Prefix, m.scope)
	default:
		return p, true
	}
	return p, false
}
