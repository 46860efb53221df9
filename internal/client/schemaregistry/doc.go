// Package schemaregistry encodes JSON payloads in Confluent's wire format, with schemas that it reads from a registry.
// It never registers one.
//
// Routing must not block, so an [Encoder] uses only its [Cache]. If that is not enough it returns an error, which the
// caller passes to [Cache.Fetch] before it routes the row again. The caller thus decides how long to wait for the
// registry, and can serve commands meanwhile.
//
// A payload is rejected only on the basis of a response that is newer than its row, because the application may have
// registered a version just before it wrote the row. A failed request never rejects anything.
package schemaregistry
