// Package advice holds what outboxd tells an operator about a problem: what happened, whether events are at risk, and
// the steps to take.
//
// Each constructor returns one part, and Join puts parts together:
//
//	advice.Join(
//		advice.Detail("It was dropped at %s.", when),
//		advice.Risk("Nothing is lost."),
//		advice.Do("Check OUTBOXD_SOURCE_URL."),
//		advice.Run("If it is right, run:", "outboxd recover"))
//
// Texts are shown as they are written, so they are whole sentences. Of several steps, the one that loses nothing comes
// first. Logs, JSON and the public error types also have the parts as two strings, which Found and String derive.
package advice

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// Advice describes a problem in the parts that a reader looks for. Any of them may be empty.
type Advice struct {
	Headline string   `json:"headline,omitempty"` // a clause: lower case, without a period
	Details  []string `json:"details,omitempty"`  // sentences
	Risk     string   `json:"risk,omitempty"`     // whether events can be lost
	Steps    []Step   `json:"steps,omitempty"`
}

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
	return Advice{Steps: []Step{{Text: fmt.Sprintf(format, args...)}}}
}

// Run returns a step with shell commands. text ends with a colon, or is empty.
func Run(text string, commands ...string) Advice {
	return Advice{Steps: []Step{{Text: text, Commands: commands}}}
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
	return Advice{Steps: []Step{step}}
}

const sqlComment = "; -- "

// Join returns the details and the steps of all parts, in order, with the first headline and the last risk.
func Join(parts ...Advice) Advice {
	var all Advice
	for _, part := range parts {
		all.Headline = cmp.Or(all.Headline, part.Headline)
		all.Details = append(all.Details, part.Details...)
		all.Risk = cmp.Or(part.Risk, all.Risk)
		all.Steps = append(all.Steps, part.Steps...)
	}
	return all
}

// Of returns the advice behind the Fix field of a public type. If other code has set or changed fix, that text is the
// only step. a may be nil.
func Of(a *Advice, fix string) Advice {
	switch {
	case a != nil && a.String() == fix:
		return *a
	case fix == "":
		return Advice{}
	}
	return Do("%s", fix)
}

// Fix returns only the steps, for use in the advice about another problem.
func (a Advice) Fix() Advice { return Advice{Steps: a.Steps} }

// Map returns the advice with every text and command replaced by the result of replace.
func (a Advice) Map(replace func(string) string) Advice {
	each := func(texts []string) (replaced []string) {
		for _, text := range texts {
			replaced = append(replaced, replace(text))
		}
		return replaced
	}
	mapped := Advice{Headline: replace(a.Headline), Details: each(a.Details), Risk: replace(a.Risk)}
	for _, step := range a.Steps {
		mapped.Steps = append(mapped.Steps, Step{Text: replace(step.Text), Commands: each(step.Commands), SQL: step.SQL})
	}
	return mapped
}

// Commands returns the commands of all steps.
func (a Advice) Commands() (all []string) {
	for _, step := range a.Steps {
		all = append(all, step.Commands...)
	}
	return all
}

// Found returns the headline, the details and the risk on one line, without a final period.
func (a Advice) Found() string {
	sentences := slices.Clone(a.Details)
	if a.Risk != "" {
		sentences = append(sentences, a.Risk)
	}
	rest := strings.TrimSuffix(strings.Join(sentences, " "), ".")
	if a.Headline == "" || rest == "" {
		return a.Headline + rest
	}
	return a.Headline + ". " + rest
}

// String returns the steps as running text. Log a fix with zap.Stringer, so that a terminal shows it as steps.
func (a Advice) String() string {
	var b strings.Builder
	for _, step := range a.Steps {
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
