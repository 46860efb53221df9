package debezium

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/outboxd/outboxd/internal/config"
)

// EnvFile renders the settings as a file for --env-file. What could not be translated comes first. The warnings and the
// ignored options follow the settings, as comments.
func (i *Import) EnvFile() string {
	var b strings.Builder
	b.WriteString("# Generated from a Debezium connector configuration. It may contain a password.\n")
	i.writeRefusals(&b)
	for _, s := range i.Settings {
		writeSetting(&b, s.Name, s.Value)
	}
	for _, n := range i.Warnings {
		if !slices.Contains(i.Ignored, n) { // a note in both lists is written once, below
			writeNote(&b, "warning ", n)
		}
	}
	for _, n := range i.Ignored {
		writeNote(&b, "ignored ", n)
	}
	return b.String()
}

// BriefWarnings returns the warnings that are particular to the connector, followed by one that summarizes the others.
func (i *Import) BriefWarnings() []Note {
	var selected []Note
	var summaries []string
	for _, n := range i.Warnings {
		if summary, isGeneral := i.general[n]; !isGeneral {
			selected = append(selected, n)
		} else if !slices.Contains(summaries, summary) {
			summaries = append(summaries, summary)
		}
	}
	if len(summaries) == 0 {
		return selected
	}
	summary := "as after most imports: " + strings.Join(summaries, "; ") + ". The env file's comments have the details"
	return append(selected, Note{fileNote, summary})
}

// notInVariable matches the characters that become an underscore in the name of an environment variable.
var notInVariable = regexp.MustCompile(`[^A-Z0-9]+`)

// writeRefusals writes what the user must resolve by hand: the refused options and the unresolved settings. Both get
// variables that start with config.UnresolvedPrefix. outboxd does not load a file that has such a variable, so they
// cannot be overlooked.
func (i *Import) writeRefusals(b *strings.Builder) {
	if len(i.Unsupported) == 0 {
		return
	}
	b.WriteString("# outboxd does not start with this file. Import again as the refusals say, or resolve each one here.\n")

	resolvedBySetting := i.optionsResolvedBySettings()
	for _, n := range i.Unsupported {
		writeNote(b, "REFUSED ", n)
		if !resolvedBySetting[n.Option] { // otherwise that setting's variable, below, stands for the refusal
			i.writeRefusalVariable(b, n.Option)
		}
	}

	if len(i.unresolvedSettings) > 0 {
		b.WriteString("# Replace the placeholders, and remove UNRESOLVED_ from these names:\n")
	}
	for _, s := range i.unresolvedSettings {
		writeSetting(b, config.UnresolvedPrefix+strings.TrimPrefix(s.Name, config.Prefix), s.Value)
	}
	b.WriteString("\n")
}

// optionsResolvedBySettings says for each option whether filling in an unresolved setting resolves its refusal. That is
// so if the option was refused for its placeholder, or if the setting was derived from that option alone.
//
// For example, database.hostname=${DB_HOST} is refused, and leaves the source URL unresolved. Once the user has put
// the host in the URL, nothing remains to be done about the option.
func (i *Import) optionsResolvedBySettings() map[string]bool {
	resolved := map[string]bool{}
	for _, s := range i.unresolvedSettings {
		derivedFrom := i.origins[s.Name]
		for _, option := range derivedFrom {
			resolved[option] = i.placeholders[option] != "" || len(derivedFrom) == 1
		}
	}
	return resolved
}

// writeRefusalVariable writes a variable whose only purpose is to prevent a start until the user has deleted it.
func (i *Import) writeRefusalVariable(b *strings.Builder, option string) {
	value := "delete this line once the refusal is resolved" // not the option's value, which may be a secret
	if text := i.placeholders[option]; text != "" {
		value = text
	}
	name := notInVariable.ReplaceAllString(strings.ToUpper(option), "_")
	writeSetting(b, config.UnresolvedPrefix+"OPTION_"+name, value)
}

func writeNote(b *strings.Builder, kind string, n Note) {
	words := strings.Fields(kind + n.Option + ": " + n.Reason) // an option name may contain newlines
	b.WriteString("# " + strings.Join(words, " ") + "\n")
}

var lineBreaks = strings.NewReplacer("\r", " ", "\n", " ", "\x00", " ")

// writeSetting writes a value so that outboxd, Compose and systemd read it alike. Outside single quotes, Compose
// expands a $ and systemd removes a backslash. kustomize and Docker keep quotes, so a value gets them only if it must.
func writeSetting(b *strings.Builder, name, value string) {
	value = lineBreaks.Replace(value) // only an unresolved value can have line breaks
	if !strings.ContainsAny(value, `"'#$\`) && !strings.ContainsFunc(value, unicode.IsSpace) {
		fmt.Fprintf(b, "%s=%s\n", name, value)
		return
	}

	quoted := "'" + value + "'"
	portable := !strings.HasSuffix(value, `\`) // Compose would take it for an escape of the quote
	if strings.Contains(value, "'") {
		quoted = `"` + value + `"`
		portable = !strings.ContainsAny(value, `"$\`)
	}
	switch {
	case strings.HasPrefix(name, config.UnresolvedPrefix): // the operator will replace it
	case !portable:
		b.WriteString("# Only outboxd's --env-file is sure to read the next value as it is. Other programs need their own escapes.\n")
	case config.WithoutKeptQuotes(name, quoted) != value:
		b.WriteString("# For kustomize or docker run --env-file, remove the quotes from the next value.\n")
	}
	fmt.Fprintf(b, "%s=%s\n", name, quoted)
}
