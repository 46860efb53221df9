// Package stored tests that the current code opens, whole, what each release has stored. Package storedtest has the
// fixtures. The packages whose decoders are private test those on the same fixtures: each source's position, the
// checkpoint topic's claims, and the teardown's intent.
package stored
