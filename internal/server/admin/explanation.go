package admin

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/base/message"
	"github.com/outboxd/outboxd/internal/pipeline"
)

// explanation is what `outboxd status` and the status page show below the headline. It merges two sources of advice
// into one list of steps: Status.Todo, which is prose with commands in it, and Status.Commands.
//
// A safe suggested command is listed before the last resorts, and no last resort is ever highlighted.
type explanation struct {
	Details []string       `json:"details"` // sentences
	Steps   []message.Step `json:"steps"`
	// Next is the first command of the steps that is not a last resort, or "". The page highlights it.
	Next string `json:"next"`
}

// lastResort matches the commands, such as `outboxd skip`, that can lose or repeat events if the operator misjudges the
// situation.
var lastResort = regexp.MustCompile(
	`\boutboxd (skip|parked drop|parked release .* --skip|checkpoint (set|delete)|teardown|recover --new-server)\b` +
		`|^SELECT pg_drop_replication_slot|^DROP `)

func isLastResort(step message.Step) bool {
	return slices.ContainsFunc(step.Commands, lastResort.MatchString)
}

// explain turns Todo and Commands into steps. It uses only the fields that are sent as JSON, so that it works on
// the status of another release too.
func (s *Status) explain() explanation {
	steps := message.Steps(s.Todo)
	for _, c := range s.commandsBeyondTodo() {
		step := message.Step{Text: "This command " + c.Description + ":", Commands: []string{c.Run}}
		steps = insertByRisk(steps, step)
	}

	e := explanation{Details: message.Sentences(s.Detail), Steps: steps}
	for _, step := range steps {
		if len(step.Commands) > 0 && !isLastResort(step) {
			e.Next = step.Commands[0]
			break
		}
	}
	return e
}

// insertByRisk adds a safe step before any last resort among steps, and a last resort at the end.
func insertByRisk(steps []message.Step, step message.Step) []message.Step {
	at := slices.IndexFunc(steps, isLastResort)
	if at < 0 || isLastResort(step) {
		at = len(steps)
	}
	return slices.Insert(steps, at, step)
}

// commandsBeyondTodo returns the suggested commands that Todo does not give already.
func (s *Status) commandsBeyondTodo() []Command {
	var given []string
	for _, step := range message.Steps(s.Todo) {
		given = append(given, step.Commands...)
	}
	return slices.DeleteFunc(slices.Clone(s.Commands), func(c Command) bool { return slices.Contains(given, c.Run) })
}

// Text returns the state, what happened and what to do, as lines.
func (s *Status) Text(now time.Time) string {
	if s.Headline == "" { // an older instance sends only the sentence
		return s.Sentence + "\n"
	}
	e := s.explain()
	return s.stateSentence(now) + "\n" + message.Wrap(s.Headline) + message.Wrap(e.Details...) + message.Format(e.Steps)
}

// sentence returns the same information as Text, on one line.
func (s *Status) sentence(now time.Time) string {
	parts := []string{s.stateSentence(now), s.Headline}
	if s.Detail != "" {
		parts = append(parts, s.Detail)
	}
	if s.Todo != "" {
		parts = append(parts, "To do: "+s.Todo)
	}
	for _, c := range s.commandsBeyondTodo() {
		parts = append(parts, fmt.Sprintf("`%s` %s.", c.Run, c.Description))
	}
	return strings.Join(parts, " ")
}

func (s *Status) stateSentence(now time.Time) string {
	elapsed := max(0, now.Sub(s.Since)).Round(time.Second)
	return fmt.Sprintf("%s is %s since %s (%s).", s.Name, s.State, s.Since.UTC().Format(time.RFC3339), elapsed)
}

// suggestedCommands returns the commands that apply in the instance's state.
func suggestedCommands(in Instance) []Command {
	switch {
	case in.Paused != nil:
		return []Command{{"outboxd resume", "continues publishing"}}
	case in.State == pipeline.Active && in.unpublished().any():
		return in.unpublished().commands()
	case in.State == pipeline.Active && in.ParkedEvents > 0:
		return []Command{
			{"outboxd parked list", "shows what is parked and why"},
			{"outboxd parked release --all", "publishes it once the cause is fixed"},
		}
	case in.State != pipeline.Held:
		return nil
	}

	// The instance is held because of in.Err.
	commands := repairCommands(fault.As(in.Err))
	if len(commands) == 0 { // the fix is not a shell command; afterwards the operator need not wait for the retry
		commands = append(commands, Command{"outboxd resume", "retries now, but changed variables need a restart"})
	}
	if in.StoppedAt != nil && in.StoppedAt.ID != "" {
		commands = append(commands, Command{cmdline.SkipCommand(in.StoppedAt.ID), "skips the event"})
	}
	return commands
}

// repairCommands returns the shell commands of a fault's fix, except for the last resorts. f may be nil.
func repairCommands(f *fault.Error) (commands []Command) {
	if f == nil {
		return nil
	}
	for _, step := range message.Steps(f.Fix) {
		for _, command := range step.Commands {
			if !message.IsSQL(command) && !lastResort.MatchString(command) {
				commands = append(commands, Command{command, commandEffect(step)})
			}
		}
	}
	return commands
}

// commandEffect says what a step's command does. For "Run this command, which creates the slot:", that is "creates the
// slot". A step that is worded otherwise gets a general description.
func commandEffect(step message.Step) string {
	_, effect, _ := strings.Cut(strings.TrimSuffix(step.Text, ":"), "this command, which ")
	return cmp.Or(effect, "is part of the fix")
}
