package main

import "github.com/spf13/cobra"

func newTeardownCommand(*process) *cobra.Command { return &cobra.Command{Use: "teardown"} }
