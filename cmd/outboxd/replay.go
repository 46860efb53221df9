package main

import "github.com/spf13/cobra"

func newReplayCommand(*process) *cobra.Command { return &cobra.Command{Use: "replay"} }
