package message

import (
	"cmp"
	"regexp"
	"strings"

	"github.com/outboxd/outboxd/internal/base/advice"
)

// Step is advice.Step.
type Step = advice.Step

// Steps divides a fix into its sentences, and takes the commands to run out of them.
//
//	check the URL; if it is right, run `outboxd recover`, which publishes the missing rows
//
// becomes
//
//	Check the URL.
//	If it is right, run this command, which publishes the missing rows:
//	  outboxd recover
func Steps(fix string) (steps []Step) {
	rest := strings.TrimSpace(fix)
	for rest != "" {
		step, after := cutStep(rest)
		rest = strings.TrimSpace(after)

		// In "run `a`; `b`", the second command has no text of its own, and joins the step of the first.
		last := len(steps) - 1
		switch {
		case step.Text == "" && last >= 0 && len(steps[last].Commands) > 0:
			steps[last].Commands = append(steps[last].Commands, step.Commands...)
		case step.Text != "" || len(step.Commands) > 0:
			steps = append(steps, step)
		}
	}
	return steps
}

// Join is the inverse of Steps. It returns a fix on one line.
func Join(steps []Step) string {
	parts := make([]string, len(steps))
	for i, step := range steps {
		parts[i] = step.Text
		if len(step.Commands) > 0 {
			parts[i] = cmp.Or(step.Text, "Run:") + " `" + strings.Join(step.Commands, "`; `") + "`."
		}
	}
	return strings.Join(parts, " ")
}

// introduction matches the text before a command that the reader should run, as in "stop it and run `x`". A command
// after any other text is only mentioned, and stays in its sentence.
var introduction = regexp.MustCompile(`(?i)(^|: |\brun |\bwith |^then |^or )$`)

// cutStep returns the first step of a fix, and the text that follows it.
func cutStep(fix string) (step Step, rest string) {
	// Look for a command to run at each position of the first clause, except within quotes or parentheses.
	end, _ := indexOutside(fix, skipEnclosed, clauseEnds...)
	for i := 0; i < end; i = skipEnclosed(fix, i) {
		command, after := cutCommand(fix[i:])
		if command == "" || !introduction.MatchString(fix[:i]) {
			continue
		}
		if step, rest, ok := introduce(fix[:i], command, after); ok {
			return step, rest
		}
	}

	// There is none, so the step is only a sentence.
	clause, rest := cutClause(fix)
	if clause == "" {
		return Step{}, rest
	}
	return Step{Text: sentence(clause)}, rest
}

// nextStep matches what separates a command from the next step: the end of a clause, ", then " or ", or ". Its groups
// capture "then " and "or ", with which the next step begins.
var nextStep = regexp.MustCompile(`^(?:[.;]?\s*$|[.;]\s|\n|,(?: and)? (then )|, (or ))`)

// introduce returns the step for a command between the texts lead and after. ok is false if the sentence would make no
// sense without the command in its place.
func introduce(lead, command, after string) (step Step, rest string, ok bool) {
	step.Commands = []string{command}
	step.SQL = IsSQL(command)

	// The command ends its clause: "stop it and run `x`." becomes "Stop it and run:".
	if match := nextStep.FindStringSubmatch(after); match != nil {
		lead = strings.TrimRight(lead, ": ")
		if lead != "" {
			step.Text = capitalize(lead) + ":"
		}
		conjunction := match[1] + match[2] // "then ", "or " or nothing
		return step, conjunction + after[len(match[0]):], true
	}

	// The clause goes on: "`x` shows the fix" becomes "This command shows the fix:".
	tail, rest := cutClause("_" + after) // the underscore keeps cutClause from trimming the leading space
	tail = tail[1:]
	isObjectOrSubject := lead == "" || strings.HasSuffix(strings.ToLower(lead), "run ")
	needsMore := strings.HasPrefix(tail, " with ") // as in: run `outboxd import-debezium` with --apply
	mentionsAnother := strings.Contains(tail, "`")
	if !isObjectOrSubject || needsMore || mentionsAnother {
		return Step{}, "", false
	}
	step.Text = capitalize(lead+"this command"+tail) + ":"
	return step, rest, true
}

// Unconverted reads a fix that is still written as prose.
func Unconverted(fix string) advice.Advice { return advice.Advice{Steps: Steps(fix)} }
