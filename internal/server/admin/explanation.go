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
	"github.com/outboxd/outboxd/internal/base/display"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/source/database"
)

// Explanation is what `outboxd status` and the status page show below the headline. Its steps are those of the fix,
// together with the suggested commands.
//
// A safe suggested command is listed before the last resorts, and no last resort is ever highlighted.
type Explanation struct {
	Details []string    `json:"details"` // sentences
	Steps   fault.Steps `json:"steps"`
	// Next is the first command of the steps that is not a last resort, or "". The page highlights it.
	Next string `json:"next"`
}

// lastResort matches the commands, such as `outboxd skip`, that can lose or repeat events if the operator misjudges the
// situation.
var lastResort = regexp.MustCompile(
	`\boutboxd (skip|parked drop|parked release .* --skip|checkpoint (set|delete)|teardown|recover --new-server|purge --give-up)\b` +
		`|^SELECT pg_drop_replication_slot|^DROP `)

func isLastResort(step fault.Step) bool {
	return slices.ContainsFunc(step.Commands, lastResort.MatchString) || cmdline.LeavesOutCopy(step.Commands...)
}

// explain merges a summary and the suggested commands. failure may be nil.
func explain(s summary, suggested []Command, failure *Failure) Explanation {
	e := Explanation{Details: append([]string{}, s.details...), Steps: append(fault.Steps{}, s.todo.Fix...)}
	for _, c := range commandsBeyond(s.todo, suggested) {
		e.Steps = insertByRisk(e.Steps, c.step())
	}
	for _, step := range e.Steps {
		if len(step.Commands) > 0 && !isLastResort(step) {
			e.Next = step.Commands[0]
			break
		}
	}
	if failure != nil && failure.Code != "" {
		e.Steps = append(e.Steps, fault.Step{Text: display.Pointer(failure.Code)})
	}
	return e
}

func (c Command) step() fault.Step {
	return fault.Step{Text: cmp.Or(c.lead, "This command "+c.Description+":"), Commands: []string{c.Run}}
}

func fallback(run, description string) Command {
	return Command{Run: run, Description: description, fallback: true}
}

// insertByRisk adds a safe step before any last resort among steps, and a last resort at the end.
func insertByRisk(steps fault.Steps, step fault.Step) fault.Steps {
	at := slices.IndexFunc(steps, isLastResort)
	if at < 0 || isLastResort(step) {
		at = len(steps)
	}
	return slices.Insert(steps, at, step)
}

// commandsBeyond returns the suggested commands that todo neither gives already nor makes needless.
func commandsBeyond(todo fault.Advice, suggested []Command) []Command {
	given := todo.Commands()
	hasShellCommand := slices.ContainsFunc(todo.Fix, func(s fault.Step) bool { return len(s.Commands) > 0 && !s.SQL })
	return slices.DeleteFunc(slices.Clone(suggested), func(c Command) bool {
		return slices.Contains(given, c.Run) || c.fallback && hasShellCommand
	})
}

// Text returns what happened, the risk and what to do, as lines. adapt may change the commands to suit the reader.
func (s *Status) Text(adapt func(fault.Advice) fault.Advice) string {
	a := adapt(fault.Advice{Details: s.Explanation.Details, Fix: s.Explanation.Steps})
	return display.Wrap(s.Headline) + display.Wrap(a.Details...) + display.Format(a.Fix)
}

// sentence returns the state and the same information as Text, on one line.
func (s *Status) sentence(todo fault.Advice, now time.Time) string {
	parts := []string{s.StateClause(now) + ".", s.Headline}
	if s.Detail != "" {
		parts = append(parts, s.Detail)
	}
	if s.Todo != "" {
		parts = append(parts, "To do: "+s.Todo)
	}
	for _, c := range commandsBeyond(todo, s.Commands) {
		parts = append(parts, fmt.Sprintf("`%s` %s.", c.Run, c.Description))
	}
	return strings.Join(parts, " ")
}

// StateClause names the connector and its state, and says how long that has lasted.
func (s *Status) StateClause(now time.Time) string {
	elapsed := max(0, now.Sub(s.Since)).Round(time.Second)
	return fmt.Sprintf("%s is %s since %s (%s)", s.Name, s.State, s.Since.UTC().Format(time.RFC3339), elapsed)
}

// suggestedCommands returns the commands that apply in the instance's state.
func suggestedCommands(in Instance) []Command {
	switch {
	case in.isPaused():
		return []Command{{Run: "outboxd resume", Description: "continues publishing", lead: "To continue publishing, run:"}}
	case in.State == pipeline.Standby:
		return askActive(in)
	case in.State == pipeline.Active && in.unpublished().any():
		return in.unpublished().commands()
	case in.State == pipeline.Active && in.ParkedEvents > 0:
		return []Command{
			fallback("outboxd parked list", "shows what is parked and why"),
			fallback("outboxd parked release --all", "publishes it once the cause is fixed"),
		}
	case in.State != pipeline.Held:
		return nil
	}

	// The instance is held because of in.Err.
	commands := repairCommands(fault.As(in.Err))
	if len(commands) == 0 { // the fix is not a shell command; afterwards the operator need not wait for the retry
		commands = append(commands, fallback("outboxd resume", "retries now, but changed variables need a restart"))
	}
	if in.StoppedAt != nil && !in.StoppedAt.HasReusedID() && in.deletedTopic() == nil {
		commands = append(commands, Command{Run: cmdline.SkipCommand(in.StoppedAt.ID), Description: "skips the event"})
	}
	return commands
}

// askActive returns the command with which the operator of a healthy standby asks the active instance.
func askActive(in Instance) []Command {
	if database.IsBorrower(in.Holder) || fault.As(in.TakeoverErr) != nil {
		return nil
	}
	c := fallback("outboxd status", "asks the active instance, if you run it on its host")
	c.lead = "To ask it, run this on its host:"
	switch {
	case in.Active != nil:
		c.Run = in.Active.Command(c.Run)
		c.Description = "asks the active instance, if you run it " + in.Active.Place()
		c.lead = "To ask it, run this " + in.Active.Place() + ":"
	case in.Holder != "": // it has not saved its name yet, or is of a release that saves none
		c.lead = "The database shows it as " + in.Holder + ". " + c.lead
	}
	return []Command{c}
}

// repairCommands returns the shell commands of a fault's fix, except for the last resorts. f may be nil.
func repairCommands(f *fault.Error) (commands []Command) {
	if f == nil {
		return nil
	}
	for _, step := range f.Fix {
		for _, command := range step.Commands {
			if !step.SQL && !lastResort.MatchString(command) && !cmdline.LeavesOutCopy(command) {
				commands = append(commands, Command{Run: command, Description: "is part of the fix"})
			}
		}
	}
	return commands
}
