package main

import (
	"cmp"
	"fmt"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/outboxd/outboxd/internal/config"
)

func newConfigCommand(p *process) *cobra.Command {
	var markdown bool
	cmd := &cobra.Command{
		Use:   "config",
		Short: "Print every variable with its value and origin",
		Long: `Print every variable with its value and origin. Secrets are masked. An invalid
configuration is printed too, followed by its errors.`,
		Example: `  outboxd config
  outboxd config --env-file outboxd.env --json`,
		RunE: func(*cobra.Command, []string) error {
			if markdown {
				return p.print(config.Markdown())
			}
			loadErr := p.loadConfig(config.Load)
			if p.cfg == nil { // the env file is unusable
				return loadErr
			}
			values := p.cfg.Values()
			printErr := p.printResult(values, valueTable(values))
			return cmp.Or(loadErr, printErr)
		},
	}
	p.addJSONFlag(cmd)
	cmd.Flags().BoolVar(&markdown, "markdown", false, "print docs/reference/configuration.md")
	cmd.Flag("markdown").Hidden = true
	return cmd
}

// valueTable formats a line for each variable: its name, its value or else what applies without one, and its origin.
func valueTable(values []config.Value) string {
	var b strings.Builder
	w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	for _, v := range values {
		fmt.Fprintf(w, "%s\t%s\t%s\n", v.Name, cmp.Or(v.Value, "("+v.Unset+")"), v.Origin)
	}
	_ = w.Flush() // a strings.Builder never fails
	return b.String()
}
