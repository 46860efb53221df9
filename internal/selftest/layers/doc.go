// Package layers enforces "The parts" and "Layers" of docs/development/architecture.md. It has only tests.
package layers
