package debezium

import (
	"cmp"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/config"
)

// take marks option as used and returns its value, trimmed as Kafka Connect does, or
// fallback if it has none. A value with a placeholder is returned but reported as
// unsupported, and set does not turn it into a setting.
func (i *Import) take(option, fallback string) string {
	i.used[option] = true
	value, open := i.lookup(option)
	value = strings.TrimSpace(value)
	switch {
	case len(open) > 0:
		i.reject(option, i.describePlaceholder(option, open[0]))
		i.unresolved[option] = true
	case strings.ContainsAny(value, "\r\n\x00"):
		i.reject(option, "has more than one line")
		return fallback
	}
	return cmp.Or(value, fallback)
}

// takeList is like take, for a comma-separated list, which may span lines.
func (i *Import) takeList(option string) []string {
	if i.has(option) {
		items := strings.Split(i.options[option], ",")
		for n := range items {
			items[n] = strings.TrimSpace(items[n])
		}
		i.options[option] = strings.Join(items, ",")
	}
	var list []string
	for item := range strings.SplitSeq(i.take(option, ""), ",") {
		item = strings.TrimSpace(item)
		if item != "" {
			list = append(list, item)
		}
	}
	if option != i.tableListOption() && i.exceeds(len(list), maxListEntries, "entries in "+option) {
		return nil
	}
	return list
}

// takeChoice is like take, for an option with a fixed set of values in any case. The first choice is the default.
func (i *Import) takeChoice(option string, choices ...string) string {
	value := i.take(option, choices[0])
	if n := slices.IndexFunc(choices, func(c string) bool { return strings.EqualFold(c, value) }); n >= 0 {
		return choices[n]
	}
	i.reject(option, "must be one of "+strings.Join(choices, ", "))
	return choices[0]
}

func (i *Import) takeBool(option string, fallback bool) bool {
	if fallback {
		return i.takeChoice(option, "true", "false") == "true"
	}
	return i.takeChoice(option, "false", "true") == "true"
}

// peek returns the trimmed value of an option that the result does not depend on, or "" if it has a placeholder.
func (i *Import) peek(option string) string {
	value, open := i.lookup(option)
	if len(open) > 0 {
		return ""
	}
	return strings.TrimSpace(value)
}

// is reports whether option has one of the values, in any case.
func (i *Import) is(option string, values ...string) bool {
	return slices.Contains(values, strings.ToLower(i.peek(option)))
}

// markUsed marks all options with prefix as used, when another option's note covers them.
func (i *Import) markUsed(prefix string) {
	for _, option := range i.withPrefix(prefix) {
		i.used[option] = true
	}
}

// set adds the setting OUTBOXD_name, unless value is empty. from lists the options that the value is derived from.
func (i *Import) set(name, value string, from ...string) {
	if value == "" {
		return
	}
	s := Setting{config.Prefix + name, value}
	i.origins[s.Name] = from
	if i.anyUnresolved(from) {
		i.carried = append(i.carried, s)
	} else {
		i.Settings = append(i.Settings, s)
	}
}

func (i *Import) anyUnresolved(options []string) bool {
	return slices.ContainsFunc(options, func(option string) bool { return i.unresolved[option] })
}

// copyOption sets OUTBOXD_name to the value of option.
func (i *Import) copyOption(name, option, fallback string) {
	i.set(name, i.take(option, fallback), option)
}

// deferSetting leaves a required variable for the operator to set. Validation uses standIn as its value.
func (i *Import) deferSetting(name, standIn string) {
	i.deferred = append(i.deferred, Setting{config.Prefix + name, standIn})
}

// ignore records that outboxd does not need an option.
func (i *Import) ignore(option, reason string) { i.addNote(&i.Ignored, option, reason) }

// reject records that an option is unsupported. Only the first reason is kept, because later ones follow from it.
func (i *Import) reject(option, reason string) {
	if !i.isRejected(option) {
		i.addNote(&i.Unsupported, option, reason)
	}
}

func (i *Import) isRejected(option string) bool {
	return slices.ContainsFunc(i.Unsupported, func(n Note) bool { return n.Option == option })
}

// warn records something that the operator must know about an option. It does not mark the option as used.
func (i *Import) warn(option, reason string) {
	if n := (Note{option, reason}); !slices.Contains(i.Warnings, n) {
		i.Warnings = append(i.Warnings, n)
	}
}

// ignoreAndWarn records that an option is ignored, and that the operator must act on it.
func (i *Import) ignoreAndWarn(option, reason string) {
	i.ignore(option, reason)
	i.warn(option, reason)
}

func (i *Import) addNote(notes *[]Note, option, reason string) {
	i.used[option] = true
	if n := (Note{option, reason}); !slices.Contains(*notes, n) {
		*notes = append(*notes, n)
	}
}

// setFlag returns the flag that overrides an option, ready to paste into a shell.
func setFlag(option, value string) string {
	return "--set " + cmdline.ShellQuote(strings.TrimPrefix(option, worker)+"="+value)
}
