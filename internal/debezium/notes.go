package debezium

import (
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/internal/base/cmdline"
)

// notes holds the remarks for the operator that arise during a translation.
type notes struct {
	Ignored     []Note // options that outboxd does not need
	Warnings    []Note // changes of behavior, assumptions, and options that Debezium ignores too
	Unsupported []Note // unsupported options, which must be resolved before migrating

	general map[Note]string // maps each of the Warnings that most connectors get to its summary; see warnGeneral
}

// fileNote takes the place of an option's name in a note about a whole file.
const fileNote = "configuration"

// warn records something that the operator must know about an option. Unlike optionReader.ignore, it does not count the
// option as dealt with.
func (ns *notes) warn(option, reason string) {
	if n := (Note{option, reason}); !slices.Contains(ns.Warnings, n) {
		ns.Warnings = append(ns.Warnings, n)
	}
}

func (ns *notes) warnf(option, format string, args ...any) {
	ns.warn(option, fmt.Sprintf(format, args...))
}

// warnGeneral records a warning that most connectors get, because outboxd differs from Debezium in that respect.
// BriefWarnings shows only its summary, a clause of a few words.
func (ns *notes) warnGeneral(summary, option, reason string) {
	ns.warn(option, reason)
	ns.general[Note{option, reason}] = summary
}

func (ns *notes) isRejected(option string) bool {
	return slices.ContainsFunc(ns.Unsupported, func(n Note) bool { return n.Option == option })
}

func (ns *notes) sortNotes() {
	for _, list := range [][]Note{ns.Ignored, ns.Warnings, ns.Unsupported} {
		slices.SortStableFunc(list, func(a, b Note) int { return strings.Compare(a.Option, b.Option) })
	}
}

// setFlag returns the flag that overrides an option, ready to paste into a shell.
func setFlag(option, value string) string {
	return "--set " + cmdline.ShellQuote(strings.TrimPrefix(option, workerPrefix)+"="+value)
}
