// Package compat tests that the interface scripts depend on only grows: commands, flags, variables,
// exit and error codes, check ids, JSON keys, HTTP routes and metrics. See docs/reference/compatibility.md.
//
// The tests observe the built binary where that needs no server, and otherwise search the source by
// content. Only metrics_test.go depends on where internal code is or on what its types are called.
package compat
