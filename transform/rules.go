package transform

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
)

// rules is a validated Config, with its templates and patterns compiled. It does not depend on a table's columns.
type rules struct {
	cfg     Config
	filter  *regexp.Regexp // nil: every row is an event
	topic   template       // nil: the table's default
	rewrite *rewriter      // the compiled Config.Route; nil: use topic
	headers []Header       // nil: the default list; empty: no headers
	subject template       // nil: the format does not use the Schema Registry
}

// newRules validates cfg and adds each invalid setting to errs. The result is usable only if there is none.
func newRules(cfg Config, errs *problems) *rules {
	r := &rules{cfg: cfg}
	r.compileFilter(errs)
	r.compileTopic(errs)
	r.compileHeaders(errs)

	if err := checkPlacement(cfg.Placement, cfg.PayloadFormat); err != nil {
		const fix = "Write COLUMN:header, COLUMN:envelope or COLUMN:partition, each with an optional :ALIAS, in %s. For an envelope, set %s to a format whose value is a JSON object."
		variable := r.variable("COLUMN_PLACEMENT")
		errs.add(fmt.Sprintf("%s: %v", variable, err), fault.Do(fix, variable, r.variable("PAYLOAD_FORMAT")))
	}

	r.checkKey(errs)
	r.compileSubject(errs)
	return r
}

// variable returns the full name of a variable, for errors.
func (r *rules) variable(name string) string { return cmp.Or(r.cfg.Variables, "OUTBOXD_") + name }

func (r *rules) topicPrefix() string { return cmp.Or(r.cfg.TopicPrefix, r.cfg.Name) }

// addInvalid reports that variable is invalid. The message quotes value unless it is "". The %s in fix stands for
// the variable's full name.
func (r *rules) addInvalid(errs *problems, variable, value string, err error, fix string) {
	if value != "" {
		value = fmt.Sprintf(" %q", value)
	}
	errs.add(fmt.Sprintf("%s%s: %v", r.variable(variable), value, err), fault.Do(fix, r.variable(variable)))
}

func (r *rules) compileFilter(errs *problems) {
	filter := r.cfg.Filter
	if filter.By == "" {
		return
	}
	var err error
	r.filter, err = compileWholeMatch(filter.Regex)
	if err != nil {
		variable := r.variable("FILTER_REGEX")
		errs.add(fmt.Sprintf("%s %q: %s", variable, filter.Regex, regexpProblem(err)), fault.Do("Correct %s.", variable))
	}
}

// compileWholeMatch compiles a pattern that must match a whole value, and in which . also matches a newline.
func compileWholeMatch(pattern string) (*regexp.Regexp, error) {
	// An invalid pattern such as a)(b would become valid inside the group, so it is first compiled alone.
	if _, err := regexp.Compile(pattern); err != nil {
		return nil, err
	}
	return regexp.Compile(`\A(?s:` + pattern + `)\z`)
}

// regexpProblem returns the text of an error from regexp.Compile without its fixed prefix.
func regexpProblem(err error) string {
	return strings.TrimPrefix(err.Error(), "error parsing regexp: ")
}

func (r *rules) compileTopic(errs *problems) {
	var err error
	if topic := r.cfg.Topic; topic != "" && topic != defaultTopic {
		r.topic, err = parseTemplate(topic)
		if err != nil {
			const fix = "Use letters, digits, '.', '_', '-' and {aggregate_type}, {event_type}, {schema}, {table}, {column:NAME} in %s."
			r.addInvalid(errs, "TOPIC", topic, err, fix)
		}
	}
	if r.cfg.Route != (Route{}) {
		r.rewrite, err = compileRoute(r.cfg.Route)
		if err != nil {
			const fix = "Correct %s or its replacement, or use a template in %s."
			variable := r.variable("TOPIC_ROUTE_REGEX")
			errs.add(fmt.Sprintf("%s: %v", variable, err), fault.Do(fix, variable, r.variable("TOPIC")))
		}
	}
}

func (r *rules) compileHeaders(errs *problems) {
	list := r.cfg.Headers
	if isDefaultHeaders(list) {
		return
	}
	if err := checkHeaders(list); err != nil {
		const fix = "List id, eventType, aggregateType, position, source, traceparent, debezium-context in %s, each as NAME or NAME:ALIAS."
		r.addInvalid(errs, "HEADERS", "", err, fix)
	}
	r.headers = list
	if list[0].Name == None {
		r.headers = []Header{}
	}
}

func (r *rules) checkKey(errs *problems) {
	switch r.cfg.NullKey {
	case "", NullKeyReject, NullKeyID, NullKeyNull:
	default:
		errs.add(fmt.Sprintf("%s has the unknown value %q", r.variable("ON_NULL_KEY"), r.cfg.NullKey),
			fault.Do("Set %s to reject, id or null.", r.variable("ON_NULL_KEY")))
	}

	// Only a path into the payload is checked here. Any other text may turn out to be the name of a column.
	aggregateID := r.cfg.Columns.AggregateID
	if !strings.HasPrefix(aggregateID, payloadAlias+":") {
		return
	}
	if _, err := parseField(aggregateID); err != nil {
		const fix = "Set %s to a column, or to a path such as payload:$.name, payload:$.outer.inner or payload:$['a name']."
		r.addInvalid(errs, "COLUMN_AGGREGATE_ID", aggregateID, err, fix)
	}
}

func (r *rules) compileSubject(errs *problems) {
	if !r.cfg.PayloadFormat.usesRegistry() {
		return
	}
	var err error
	r.subject, err = parseSubject(r.cfg.Subject)
	if err != nil {
		const fix = "Use text and {topic}, {aggregate_type}, {event_type}, {schema}, {table}, {column:NAME} in %s."
		r.addInvalid(errs, "SCHEMA_SUBJECT", r.cfg.Subject, err, fix)
	}
}

// problems collects what is wrong with a Config, or with a table under it, so that the operator sees all of it at once.
type problems []fault.Advice

// add adds a problem. found is a clause that begins in lower case, or with a variable's name.
func (list *problems) add(found string, parts ...fault.Advice) {
	p := fault.Join(parts...)
	p.Found = found
	*list = append(*list, p)
}

// fault combines the problems into one error, or returns nil if there are none. The first is its headline, and each
// other is a detail. A detail or a step that several share appears once.
func (list problems) fault(code string) *fault.Error {
	if len(list) == 0 {
		return nil
	}
	var all fault.Advice
	for i, p := range list {
		if i > 0 {
			all.Details = append(all.Details, "Also, "+p.Found+".")
		}
		for _, detail := range p.Details {
			if !slices.Contains(all.Details, detail) {
				all.Details = append(all.Details, detail)
			}
		}
		for _, step := range p.Fix {
			if !slices.ContainsFunc(all.Fix, func(s fault.Step) bool { return s.String() == step.String() }) {
				all.Fix = append(all.Fix, step)
			}
		}
	}
	return fault.New(code, fault.ExitConfig, nil, list[0].Found, all)
}
