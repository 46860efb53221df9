// Package temporary has the lease and the first start of `outboxd dev`, which leaves nothing behind on the server. Its
// slot lives only as long as a connection, and its publication is dropped when the lease is released. The streams are
// the usual ones of package stream.
package temporary
