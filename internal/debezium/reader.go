package debezium

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/internal/debezium/connectconfig"
)

// An optionReader reads a configuration, and records which options are used, ignored or refused, so that none is
// dropped silently. The take methods read an option and record it as used, whereas the configuration's own methods,
// such as peek and has, only read it. An option can be taken more than once.
type optionReader struct {
	configuration
	notes
	limits
	used       map[string]bool
	unresolved map[string]bool // options that are needed but contain a placeholder
}

// newOptionReader reads the connector's options, then the worker's, and then applies the overrides.
func newOptionReader(in Input) (*optionReader, error) {
	connector, err := connectconfig.Read(in.Connector, in.Name)
	if err != nil {
		return nil, err
	}
	r := &optionReader{
		notes:      notes{general: map[Note]string{}},
		used:       map[string]bool{},
		unresolved: map[string]bool{},
	}
	r.configuration = configuration{
		options:    map[string]string{},
		variables:  map[string][]string{},
		overridden: map[string]bool{},
		server:     connector.Server,
		stray:      connector.Stray,
		hasWorker:  in.Worker != nil,
		resolver:   in.Resolver,
	}
	r.add("", connector)
	r.options["name"] = connector.Name

	if in.Worker != nil {
		if r.server {
			return nil, errors.New("--worker-config does not apply to Debezium Server, which has no worker")
		}
		w, err := connectconfig.ReadWorker(in.Worker)
		if err != nil {
			return nil, fmt.Errorf("--worker-config: %w", err)
		}
		r.add(workerPrefix, w)
	}

	r.fileTableList = r.tableList()
	for _, s := range in.Set {
		r.override(strings.TrimSpace(s.Name), s.Value)
	}
	r.checkSchemasOptions(connector)
	return r, nil
}

// add copies the options of c, with prefix before their names, and turns its notes into warnings.
func (r *optionReader) add(prefix string, c *connectconfig.Config) {
	for option, value := range c.Options {
		r.options[prefix+option] = value
		r.variables[prefix+option] = c.Variables[option]
	}
	if len(c.Stray) > 0 {
		r.warnf(fileNote, "Debezium Server ignores properties without the prefix debezium., and so does the import: %s", strings.Join(c.Stray, ", "))
	}
	for _, note := range c.Notes {
		r.warn(prefix+fileNote, note)
	}
}

// checkSchemasOptions keeps an override from giving effect to an option that had none. Suppose the file has
// value.converter.schemas.enable=false but no value.converter. Kafka Connect then ignores the option and uses the
// worker's. After --set value.converter=JsonConverter, the import would wrongly use the file's.
func (r *optionReader) checkSchemasOptions(connector *connectconfig.Config) {
	for _, converter := range []string{"key.converter", "value.converter", "header.converter"} {
		schemas := converter + ".schemas.enable"
		jsonByOverride := connector.Options[converter] == "" && simpleClassName(r.options[converter]) == "JsonConverter"
		if jsonByOverride && r.has(schemas) && !r.overridden[schemas] {
			r.rejectf(schemas, "had no effect, because the file does not set %s: pass the worker's value, true unless it is set, with %s",
				converter, setFlag(schemas, "VALUE"))
		}
	}
}

// take records option as used and returns its value, trimmed as Kafka Connect does, or fallback if it has none.
// An unresolved value is returned too, but the option is then refused.
func (r *optionReader) take(option, fallback string) string {
	r.used[option] = true
	value, placeholders := r.lookup(option)
	value = strings.TrimSpace(value)
	switch {
	case len(placeholders) > 0:
		r.reject(option, r.describePlaceholder(option, placeholders[0]))
		r.unresolved[option] = true
	case strings.ContainsAny(value, "\r\n\x00"):
		r.reject(option, "has more than one line")
		return fallback
	}
	return cmp.Or(value, fallback)
}

// takeList is like take, for a comma-separated list, which may span lines.
func (r *optionReader) takeList(option string) []string {
	if r.has(option) { // remove the line breaks around the items, which take would refuse
		items := strings.Split(r.options[option], ",")
		for n := range items {
			items[n] = strings.TrimSpace(items[n])
		}
		r.options[option] = strings.Join(items, ",")
	}

	var list []string
	for item := range strings.SplitSeq(r.take(option, ""), ",") {
		item = strings.TrimSpace(item)
		if item != "" {
			list = append(list, item)
		}
	}
	if option == r.tableListOption() {
		return list // tooManyTables limits this one
	}
	if r.exceeds(len(list), maxListEntries, "entries in "+option) {
		return nil
	}
	return list
}

// takeChoice is like take, for an option with a fixed set of values in any case. The first choice is the default.
func (r *optionReader) takeChoice(option string, choices ...string) string {
	value := r.take(option, choices[0])
	if n := slices.IndexFunc(choices, func(c string) bool { return strings.EqualFold(c, value) }); n >= 0 {
		return choices[n]
	}
	r.rejectf(option, "must be one of %s", strings.Join(choices, ", "))
	return choices[0]
}

func (r *optionReader) takeBool(option string, fallback bool) bool {
	if fallback {
		return r.takeChoice(option, "true", "false") == "true"
	}
	return r.takeChoice(option, "false", "true") == "true"
}

// recordUsed records all options with prefix as used, when another option's note covers them.
func (r *optionReader) recordUsed(prefix string) {
	for _, option := range r.withPrefix(prefix) {
		r.used[option] = true
	}
}

func (r *optionReader) anyUnresolved(options []string) bool {
	return slices.ContainsFunc(options, func(option string) bool { return r.unresolved[option] })
}

// ignore records that outboxd does not need an option.
func (r *optionReader) ignore(option, reason string) { r.addNote(&r.Ignored, option, reason) }

// reject records that an option is unsupported. Only the first reason is kept, because later ones follow from it.
func (r *optionReader) reject(option, reason string) {
	if !r.isRejected(option) {
		r.addNote(&r.Unsupported, option, reason)
	}
}

func (r *optionReader) rejectf(option, format string, args ...any) {
	r.reject(option, fmt.Sprintf(format, args...))
}

// ignoreAndWarn records that an option is ignored, and that the operator must act on it.
func (r *optionReader) ignoreAndWarn(option, reason string) {
	r.ignore(option, reason)
	r.warn(option, reason)
}

func (r *optionReader) addNote(list *[]Note, option, reason string) {
	r.used[option] = true
	if n := (Note{option, reason}); !slices.Contains(*list, n) {
		*list = append(*list, n)
	}
}

// The limits of a translation, whose work grows with the product of the lists' lengths.
// docs/reference/debezium.md lists them.
const (
	maxListedTables = 2000
	maxListEntries  = 200 // of any other list
)

// limits tracks the size of a translation.
type limits struct {
	listedTables int
	exceeded     error // the first limit that was passed
}

// exceeds reports whether n is above limit. The first time that it is, it sets l.exceeded, which makes Convert fail.
func (l *limits) exceeds(n, limit int, what string) bool {
	if n > limit && l.exceeded == nil {
		l.exceeded = connectconfig.LimitError(what, limit)
	}
	return n > limit
}

// tooManyTables counts an entry of the table list that stands for n names, and reports whether the limit is passed.
func (l *limits) tooManyTables(n int) bool {
	l.listedTables += max(n, 1)
	return l.exceeds(l.listedTables, maxListedTables, "tables in "+TableListOption)
}
