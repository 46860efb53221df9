package debezium

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/outboxd/outboxd/internal/config"
)

// unresolvedPrefix marks a variable whose value has a placeholder. outboxd refuses to
// start with an unknown variable, so the file cannot be used until it is filled in.
const unresolvedPrefix = config.Prefix + "UNRESOLVED_"

// EnvFile renders the import as a file for --env-file.
func (i *Import) EnvFile() string {
	var b strings.Builder
	comment := func(what string, n Note) {
		b.WriteString("# " + strings.Join(strings.Fields(what+n.Option+": "+n.Reason), " ") + "\n") // an option name may contain newlines
	}
	b.WriteString("# Generated from a Debezium connector configuration. It may contain a password.\n")
	for _, n := range i.Unsupported {
		comment("REFUSED ", n)
	}
	for _, s := range i.Settings {
		writeSetting(&b, s.Name, s.Value)
	}
	i.writeUnresolved(&b)
	for _, n := range i.Warnings {
		if !slices.Contains(i.Ignored, n) {
			comment("warning ", n)
		}
	}
	for _, n := range i.Ignored {
		comment("ignored ", n)
	}
	return b.String()
}

var notInVariable = regexp.MustCompile(`[^A-Z0-9]+`)

func (i *Import) writeUnresolved(b *strings.Builder) {
	remaining := maps.Clone(i.unresolved)
	if len(i.carried) > 0 {
		b.WriteString("# Replace the placeholders, and remove UNRESOLVED_ from these names:\n")
	}
	for _, s := range i.carried {
		writeSetting(b, unresolvedPrefix+strings.TrimPrefix(s.Name, config.Prefix), s.Value)
		for _, option := range i.origins[s.Name] {
			delete(remaining, option)
		}
	}
	if len(remaining) > 0 {
		b.WriteString("# Other settings depend on these options. Import again with --resolve or --set:\n")
	}
	for _, option := range slices.Sorted(maps.Keys(remaining)) {
		writeSetting(b, unresolvedPrefix+"OPTION_"+notInVariable.ReplaceAllString(strings.ToUpper(option), "_"), i.options[option])
	}
}

var lineBreaks = strings.NewReplacer("\r", " ", "\n", " ", "\x00", " ")

func writeSetting(b *strings.Builder, name, value string) {
	value = lineBreaks.Replace(value) // only an unresolved value can have them
	if strings.ContainsAny(value, `"'#`) || strings.ContainsFunc(value, unicode.IsSpace) {
		quote := `'`
		if strings.Contains(value, "'") {
			quote = `"`
		}
		value = quote + value + quote
	}
	fmt.Fprintf(b, "%s=%s\n", name, value)
}
