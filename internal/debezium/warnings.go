package debezium

import (
	"slices"
	"strings"
)

// fileNote is the Option of a note about a whole file.
const fileNote = "configuration"

// warnGeneral is warn for a difference that most connectors have. summary is a clause of a few words.
func (i *Import) warnGeneral(summary, option, reason string) {
	i.warn(option, reason)
	i.general[Note{option, reason}] = summary
}

// BriefWarnings returns the warnings that are particular to the connector, followed by one that summarizes the others.
func (i *Import) BriefWarnings() []Note {
	var notes []Note
	var summaries []string
	for _, n := range i.Warnings {
		if summary, isGeneral := i.general[n]; !isGeneral {
			notes = append(notes, n)
		} else if !slices.Contains(summaries, summary) {
			summaries = append(summaries, summary)
		}
	}
	if len(summaries) == 0 {
		return notes
	}
	return append(notes, Note{fileNote, "as after most imports: " + strings.Join(summaries, "; ") + ". The env file's comments have the details"})
}

// InputWarnings returns the warnings about parts of the input that had no effect, which may explain a refusal.
func (i *Import) InputWarnings() []Note {
	var notes []Note
	for _, n := range i.Warnings {
		ignored := i.has(n.Option) && slices.Contains(i.Ignored, n)
		if ignored || i.isRejected(n.Option) || strings.TrimPrefix(n.Option, worker) == fileNote {
			notes = append(notes, n)
		}
	}
	return notes
}
