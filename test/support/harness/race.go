//go:build race

package harness

// Race reports whether the tests, and with them the binary, are built with the race detector.
const Race = true
