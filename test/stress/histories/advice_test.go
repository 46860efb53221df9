package histories

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	commandStart = regexp.MustCompile(`\boutboxd (run|recover|purge|replay|skip|resume|teardown|parked (?:release|drop)|checkpoint (?:set|copy|delete))\b`)
	word         = regexp.MustCompile(`'[^']*'|"[^"]*"|\S+`)
	placeholder  = regexp.MustCompile(`^[A-Z]+$`)
	valueFlags   = []string{
		"--accept-gap", "--aggregate", "--from", "--from-id", "--give-up", "--id", "--older-than", "--rate", "--reason", "--since", "--skip", "--table", "--to",
		"--where",
	}
)

// suggestions returns the arguments of each command that a text suggests, in order. Commands that only show state are
// omitted.
func suggestions(text string) (commands [][]string) {
	for _, at := range commandStart.FindAllStringSubmatchIndex(text, -1) {
		args := strings.Fields(text[at[2]:at[3]])
		rest := text[at[1]:]
		if end := strings.IndexAny(rest, "`\n"); end >= 0 {
			rest = rest[:end]
		}
		wantsValue := args[0] == "parked"
		for _, w := range word.FindAllString(rest, -1) {
			bare := strings.TrimRight(w, ".,;:)")
			if !wantsValue && !strings.HasPrefix(bare, "--") {
				break
			}
			args = append(args, strings.Trim(bare, `'"`))
			wantsValue = slices.Contains(valueFlags, bare)
			if bare != w {
				break // the sentence continues
			}
		}
		commands = append(commands, args)
	}
	return commands
}

// advice returns the first command that a result suggests and that the operator can complete, or nil.
func (r result) advice() []string {
	for _, args := range suggestions(r.fix + "\n" + r.stdout) {
		args = slices.DeleteFunc(args, func(arg string) bool { return arg == "--dry-run" })
		for i, arg := range args {
			if value, ok := placeholderValues[arg]; ok {
				args[i] = value
			}
		}
		needsArguments := len(args) <= 2 && (args[0] == "checkpoint" || args[0] == "parked" || args[0] == "purge" || args[0] == "replay")
		if !needsArguments && !slices.ContainsFunc(args, placeholder.MatchString) {
			return args
		}
	}
	return nil
}

// An operator who is not told the time chooses one before every row.
var placeholderValues = map[string]string{"REASON": "advised", "TEXT": "advised", "TIME": "400d"}

// withFlagsOf adds the flags of an earlier attempt that args lacks, as an operator does who is asked for one more flag.
func withFlagsOf(earlier, args []string) []string {
	for i, arg := range earlier {
		if strings.HasPrefix(arg, "--") && !slices.Contains(args, arg) {
			args = append(args, arg)
			if slices.Contains(valueFlags, arg) {
				args = append(args, earlier[i+1])
			}
		}
	}
	return args
}

func flagValue(args []string, name string) string {
	if i := slices.Index(args, name); i >= 0 && i+1 < len(args) {
		return args[i+1]
	}
	return ""
}

func TestAdvice(t *testing.T) {
	for text, want := range map[string]string{
		"Run `outboxd recover`, which --does it.":                                   "recover",
		"Run outboxd recover --since 2026-01-02T03:04:05Z. Or --not.":               "recover --since 2026-01-02T03:04:05Z",
		"Next:\n  outboxd recover --accept-gap REASON --yes\n--other":               "recover --accept-gap advised --yes",
		"See `outboxd check`, then `outboxd skip --id 7 --reason 'a b'`.":           "skip --id 7 --reason a b",
		"outboxd recovers by itself; outboxd parked release t/k does more":          "parked release t/k",
		"Run `outboxd checkpoint set --to POSITION`, or `outboxd checkpoint copy`.": "",
	} {
		if got := strings.Join(result{fix: text}.advice(), " "); got != want {
			t.Errorf("advice in %q: got %q, want %q", text, got, want)
		}
	}
}
