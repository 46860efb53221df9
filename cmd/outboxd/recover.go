package main

import "github.com/spf13/cobra"

func newRecoverCommand(*process) *cobra.Command { return &cobra.Command{Use: "recover"} }
