// Package session has what every part of the MySQL source needs beside its [client.Client]: the list of outbox tables,
// and the conversions between the forms of their names.
//
// An entry of OUTBOXD_TABLES is a name, or a pattern such as shop_*.outbox. Tenants are created and dropped without a
// change of the configuration, so a position lists them, along with the patterns. [Tables] compares those lists with
// the configuration and with the server's catalog. The catalog hides a table for which the user has no privilege, so
// a tenant that it lacks counts as dropped only after the server has been asked for it by name.
package session
