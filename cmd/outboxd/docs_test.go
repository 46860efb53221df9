package main

import (
	"flag"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/outboxd/outboxd/internal/base/expect"
)

var update = flag.Bool("update", false, "rewrite the golden files and "+referencePath)

const referencePath = "../../docs/reference/commands.md"

const referenceIntro = "# Commands\n\n" +
	"<!-- Generated from cmd/outboxd. To update: go test ./cmd/outboxd -run Reference -update -->\n\n" +
	"`outboxd help COMMAND` prints the same text, and `outboxd help CODE` explains an [error code or check id](errors.md), or an [alert](../operate/monitoring.md#alerts).\n" +
	"Without a command, outboxd runs the connector.\n\n" +
	"Commands read the [configuration](configuration.md) from the environment and from `--env-file FILE`; the environment\n" +
	"takes precedence. Results go to stdout and logs to stderr. [Errors](errors.md) explains the exit codes.\n\n" +
	"Many commands take these flags, as their usage lines show:\n\n" +
	"- `--json` prints the result as JSON.\n" +
	"- `--reason TEXT` records the text in the audit log.\n" +
	"- `--yes` skips the prompt for confirmation.\n\n" +
	"| Command | Purpose |\n|---|---|\n"

// allCommands returns the descendants of cmd, grouped as in the help.
func allCommands(cmd *cobra.Command) (all []*cobra.Command) {
	for _, group := range append(cmd.Groups(), &cobra.Group{}) {
		for _, sub := range cmd.Commands() {
			if sub.GroupID == group.ID {
				all = append(append(all, sub), allCommands(sub)...)
			}
		}
	}
	return all
}

func reference(root *cobra.Command) string {
	var index, sections strings.Builder
	for _, cmd := range allCommands(root) {
		name := commandName(cmd)
		heading := "###"
		if cmd.Parent() == root {
			heading = "##"
			fmt.Fprintf(&index, "| [`%s`](#%[1]s) | %s |\n", name, cmd.Short)
		}
		description := cmd.Long
		if description == "" {
			description = cmd.Short + "."
		}
		fmt.Fprintf(&sections, "\n%s %s\n\n%s\n", heading, name, description)
		if !cmd.Runnable() {
			continue
		}
		fmt.Fprintf(&sections, "\n```text\n%s```\n", synopsis(cmd))
	}
	return referenceIntro + index.String() + sections.String()
}

// synopsis returns a command's usage line, flags and examples. The flags that referenceIntro explains appear only in the
// usage line, and a first example that is only the command's name is omitted.
func synopsis(cmd *cobra.Command) string {
	var explained cobra.Command
	new(process).addChangeFlags(&explained)

	usage := strings.TrimSuffix(cmd.UseLine(), " [flags]")
	own := pflag.NewFlagSet(cmd.Name(), pflag.ContinueOnError)
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		switch common := explained.Flag(f.Name); {
		case common == nil || common.Usage != f.Usage:
			own.AddFlag(f)
		case !strings.Contains(usage, "--"+f.Name):
			value, _ := pflag.UnquoteUsage(f)
			usage += " [" + strings.TrimSpace("--"+f.Name+" "+value) + "]"
		}
	})
	text := usage + "\n"
	if flags := own.FlagUsagesWrapped(110); flags != "" {
		text = usage + " [flags]\n" + strings.ReplaceAll("\n"+flags, "\n    ", "\n")
	}
	if examples := strings.TrimPrefix(cmd.Example+"\n", "  "+cmd.CommandPath()+"\n"); examples != "" {
		text += "\nExamples:\n" + examples
	}
	return text
}

func newTestRoot() *cobra.Command {
	return newRootCommand(&process{stdout: io.Discard, stderr: io.Discard})
}

func TestCommandReferenceIsCurrent(t *testing.T) {
	t.Parallel()
	want := reference(newTestRoot())
	if *update {
		if err := os.WriteFile(referencePath, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(referencePath)
	if err != nil {
		t.Fatal(err)
	}
	if string(got) != want {
		t.Error("docs/reference/commands.md is stale; run go test ./cmd/outboxd -run Reference -update")
	}
}

func TestEveryCommandHasValidExamples(t *testing.T) {
	t.Parallel()
	for _, cmd := range allCommands(newTestRoot()) {
		if cmd.Short == "" {
			t.Errorf("%s lacks a description", cmd.CommandPath())
		}
		expect.Contains(t, "example", cmd.Example, cmd.CommandPath())
		for line := range strings.Lines(cmd.Example) {
			_, line, _ = strings.Cut(line, "outboxd ")
			line = line[:strings.IndexAny(line+"|", "|>)")]
			if code, _, stderr := run(t, nil, append(strings.Fields(line), "--help")...); code != 0 {
				t.Errorf("example %q: exit %d, %s", line, code, stderr)
			}
		}
	}
}
