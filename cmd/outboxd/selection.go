package main

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// addSelectionFlags adds the flags with which replay and verify select rows by their values.
func addSelectionFlags(cmd *cobra.Command, aggregates *[]string, where *string) {
	cmd.Flags().StringArrayVar(aggregates, "aggregate", nil, "the events of the aggregate with this `ID`; repeatable")
	cmd.Flags().StringVar(where, "where", "", "only rows that match this SQL `CONDITION`")
}

// refuseEmpty fails if one of the named flags is given without a value. An unset shell variable must not widen a
// selection or change a target.
func refuseEmpty(cmd *cobra.Command, names ...string) error {
	for _, name := range names {
		f := cmd.Flag(name)
		empty := strings.TrimSpace(f.Value.String()) == ""
		if repeated, ok := f.Value.(interface{ GetSlice() []string }); ok {
			empty = slices.Contains(repeated.GetSlice(), "")
		}
		if f.Changed && empty {
			return usageError("%s: --%s is empty", cmd.Name(), name)
		}
	}
	return nil
}
