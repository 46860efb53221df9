package fault

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// Advice describes a problem in the parts that a reader looks for. Any of them may be empty.
//
// Each constructor returns one part, and Join puts parts together:
//
//	fault.Join(
//		fault.Detail("It was dropped at %s.", when),
//		fault.Risk("Nothing is lost."),
//		fault.Do("Check OUTBOXD_SOURCE_URL."),
//		fault.Run("If it is right, run:", "outboxd recover"))
//
// Texts are shown as they are written, so they are whole sentences.
type Advice struct {
	Found   string   `json:"headline,omitempty"` // what happened and where: a lower-case clause without a period
	Details []string `json:"details,omitempty"`  // sentences
	Risk    string   `json:"risk,omitempty"`     // whether events can be lost
	Fix     Steps    `json:"steps,omitempty"`
}

// Steps are what an operator can do. Of several ways forward, the one that loses nothing comes first.
type Steps []Step

// Step is one sentence of a fix, and the commands that it introduces.
type Step struct {
	Text     string   `json:"text"`               // may be empty if there are commands
	Commands []string `json:"commands,omitempty"` // ready to paste
	SQL      bool     `json:"sql,omitempty"`      // the commands are for the database, not for a shell
}

// Detail returns a sentence about what happened.
func Detail(format string, args ...any) Advice {
	return Advice{Details: []string{fmt.Sprintf(format, args...)}}
}

// Risk returns the statement of whether events can be lost. It replaces the usual one for a fault's code.
func Risk(format string, args ...any) Advice {
	return Advice{Risk: fmt.Sprintf(format, args...)}
}

// Do returns a step that has no command to paste.
func Do(format string, args ...any) Advice {
	return Advice{Fix: Steps{{Text: fmt.Sprintf(format, args...)}}}
}

// Run returns a step with shell commands. text ends with a colon, or is empty.
func Run(text string, commands ...string) Advice {
	return Advice{Fix: Steps{{Text: text, Commands: commands}}}
}

// SQL returns a step with statements for the database. text ends with a colon, or is empty. A statement gets the
// semicolon without which a client does not run it. If it ends with a comment, it must have that already.
func SQL(text string, statements ...string) Advice {
	step := Step{Text: text, SQL: true}
	for _, statement := range statements {
		if !strings.HasSuffix(statement, ";") && !strings.Contains(statement, sqlComment) {
			statement += ";"
		}
		step.Commands = append(step.Commands, statement)
	}
	return Advice{Fix: Steps{step}}
}

const sqlComment = "; -- "

// Join returns the details and the steps of all parts, in order, with the first Found and the last risk.
func Join(parts ...Advice) Advice {
	var all Advice
	for _, part := range parts {
		all.Found = cmp.Or(all.Found, part.Found)
		all.Details = append(all.Details, part.Details...)
		all.Risk = cmp.Or(part.Risk, all.Risk)
		all.Fix = append(all.Fix, part.Fix...)
	}
	return all
}

// Text returns plain sentences as one step, or no step if there are none.
func Text(fix string) Advice {
	if fix == "" {
		return Advice{}
	}
	return Advice{Fix: Steps{{Text: fix}}}
}

// Advice returns the steps as a part of the advice about another problem.
func (s Steps) Advice() Advice { return Advice{Fix: s} }

// Map returns the advice with every text and command replaced by the result of replace.
func (a Advice) Map(replace func(string) string) Advice {
	each := func(texts []string) (replaced []string) {
		for _, text := range texts {
			replaced = append(replaced, replace(text))
		}
		return replaced
	}
	mapped := Advice{Found: replace(a.Found), Details: each(a.Details), Risk: replace(a.Risk)}
	for _, step := range a.Fix {
		mapped.Fix = append(mapped.Fix, Step{Text: replace(step.Text), Commands: each(step.Commands), SQL: step.SQL})
	}
	return mapped
}

// Commands returns the commands of all steps.
func (a Advice) Commands() (all []string) {
	for _, step := range a.Fix {
		all = append(all, step.Commands...)
	}
	return all
}

// Summary returns what was found, the details and the risk on one line, without a final period.
func (a Advice) Summary() string {
	sentences := slices.Clone(a.Details)
	if a.Risk != "" {
		sentences = append(sentences, a.Risk)
	}
	rest := strings.TrimSuffix(strings.Join(sentences, " "), ".")
	if a.Found == "" || rest == "" {
		return a.Found + rest
	}
	return a.Found + ". " + rest
}

// String returns the steps as running text. Log advice with zap.Stringer, so that a terminal shows it as steps.
func (a Advice) String() string { return a.Fix.String() }

// String returns the steps as running text.
func (s Steps) String() string {
	var b strings.Builder
	for _, step := range s {
		writeSpaced(&b, step.String())
	}
	return strings.TrimSpace(b.String())
}

// String returns the step as running text, with shell commands in backticks.
func (s Step) String() string {
	if len(s.Commands) == 0 {
		return s.Text
	}
	if s.SQL {
		var b strings.Builder
		writeSpaced(&b, s.Text)
		for _, statement := range s.Commands {
			writeSpaced(&b, statement)
		}
		return strings.TrimSpace(b.String())
	}
	lead := cmp.Or(s.Text, "Run:")
	if strings.HasSuffix(strings.ToLower(lead), "run:") {
		lead = strings.TrimSuffix(lead, ":")
	}
	return lead + " `" + strings.Join(s.Commands, "`; `") + "`."
}

// writeSpaced writes text and a space, or a line break if what follows would become part of an SQL comment.
func writeSpaced(b *strings.Builder, text string) {
	b.WriteString(text)
	if strings.Contains(text, sqlComment) {
		b.WriteByte('\n')
	} else {
		b.WriteByte(' ')
	}
}
