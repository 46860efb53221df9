// Package layers enforces the tables under "Layers" in docs/development/architecture.md. It has only tests.
package layers
