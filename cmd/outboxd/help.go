package main

import (
	_ "embed"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/config"
)

// topicsText has the sections of docs/reference/errors.md, and what the manual says about each alert, as plain text.
// `make docs` generates it, because a package cannot embed a file outside its directory. Each topic follows a line with
// topicMarker and its name.
//
//go:embed help_topics.txt
var topicsText string

const topicMarker = "\n=== "

// helpTopics returns the explanation of each error code, check id, rejection reason and alert.
func helpTopics() map[string]string {
	topics := map[string]string{}
	for _, section := range strings.Split(topicsText, topicMarker)[1:] { // the first is a comment
		name, text, _ := strings.Cut(section, "\n")
		topics[name] = text
	}
	return topics
}

// newHelpCommand returns the command that explains a topic or a command. Only its first operand must be valid.
func newHelpCommand(p *process) *cobra.Command {
	return &cobra.Command{
		Use:   "help [COMMAND|CODE|ALERT]",
		Short: "Explain a command, an error code, a check id, a rejection reason or an alert",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return cmd.Root().Help()
			}
			if text, ok := helpTopics()[args[0]]; ok {
				return p.print(text)
			}
			if named, _, _ := cmd.Root().Find(args); named.HasParent() {
				return named.Help()
			}
			return usageErrorWith(suggestion("outboxd help ", likelyMeant(args[0], helpNames(cmd.Root()))),
				"unknown command, error code, check id or alert %q", args[0])
		},
		ValidArgsFunction: func(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
			names := helpNames(cmd.Root())
			if len(args) > 0 {
				parent, _, _ := cmd.Root().Find(args)
				names = commandNames(parent)
			}
			names = slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, prefix) })
			return names, cobra.ShellCompDirectiveNoFileComp
		},
	}
}

func commandNames(parent *cobra.Command) (names []string) {
	for _, cmd := range parent.Commands() {
		names = append(names, cmd.Name())
	}
	return names
}

// helpNames returns the words that may follow "outboxd help".
func helpNames(root *cobra.Command) []string {
	return append(commandNames(root), slices.Sorted(maps.Keys(helpTopics()))...)
}

// noSubcommand validates the operands of a command that has subcommands. Cobra has found none with that name, so the
// error suggests the command or the topic that may be meant.
func noSubcommand(parent *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	if parent.HasParent() {
		return usageError("unknown command %s %s: expected one of %s",
			parent.Name(), args[0], strings.Join(commandNames(parent), ", "))
	}
	meant := likelyMeant(args[0], helpNames(parent))
	if _, isTopic := helpTopics()[meant]; isTopic {
		meant = "help " + meant
	}
	return usageErrorWith(suggestion("outboxd ", meant), "unknown command %q", args[0])
}

// likelyMeant returns the candidate of which word is a misspelling, or "".
func likelyMeant(word string, candidates []string) string {
	byLowerCase := map[string]string{}
	var lowerCase []string
	for _, candidate := range candidates {
		byLowerCase[strings.ToLower(candidate)] = candidate
		lowerCase = append(lowerCase, strings.ToLower(candidate))
	}
	nearest, edits := config.Nearest(strings.ToLower(word), lowerCase)
	if edits > (len(word)+2)/3 {
		return ""
	}
	return byLowerCase[nearest]
}

func suggestion(prefix, meant string) fault.Advice {
	if meant == "" {
		return seeHelp
	}
	return fault.Do("Did you mean `%s%s`?", prefix, meant)
}
