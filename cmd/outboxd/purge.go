package main

import "github.com/spf13/cobra"

func newPurgeCommand(*process) *cobra.Command { return &cobra.Command{Use: "purge"} }
