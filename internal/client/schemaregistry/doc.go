// Package schemaregistry encodes JSON payloads in Confluent's wire format, with schemas that it reads from a registry.
// It never registers one.
//
// A subject is the name under which the registry keeps the versions of a schema. The selected version is the one that
// the configuration asks for, by default the latest. A context is a namespace in the registry, with its own subjects
// and ids.
//
// Routing must not block. So an [Encoder] uses only its [Cache]. If that is not enough it returns an error, which the
// caller passes to [Cache.Fetch] before it routes the row again. The caller thus decides how long to wait for the
// registry, and can serve commands meanwhile.
//
// The application may have registered a schema version just before it wrote a row. So a payload that does not fit is
// rejected only if the registry's answer is newer than the row. A failed request never rejects anything.
package schemaregistry
