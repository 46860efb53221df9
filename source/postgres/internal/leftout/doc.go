// Package leftout describes the existing rows of a table that will never be published, because the table starts without
// a full snapshot. The engine records them in the ledger, so that nothing later takes them for delivered.
package leftout
