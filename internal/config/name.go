package config

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"strings"
)

// maxName is the longest name of a connector, in bytes.
const maxName = 40

// deriveName builds the connector name from the database and the first table. In the database shop, sales.outbox gives
// shop-sales-outbox, and a table outbox in the default schema gives shop-outbox. If the name must be truncated, or a
// part has no usable characters, a hash is appended to keep it unique.
func deriveName(database, defaultSchema string, t Table) string {
	parts := []string{database}
	if t.Schema != "" && t.Schema != defaultSchema {
		parts = append(parts, t.Schema)
	}
	parts = append(parts, t.Name)

	var kept []string
	for _, p := range parts {
		if s := slug(p); s != "" {
			kept = append(kept, s)
		}
	}
	name := strings.Join(kept, "-")
	if len(kept) == len(parts) && len(name) <= maxName {
		return name
	}

	name = cmp.Or(name, "outboxd")
	sum := sha256.Sum256([]byte(strings.Join(parts, "\x00")))
	suffix := "-" + hex.EncodeToString(sum[:4])
	name = name[:min(len(name), maxName-len(suffix))]
	return strings.TrimRight(name, "-") + suffix
}

// slug returns s in lower case, with a dash for each character other than a-z and 0-9, but no dash at either end.
func slug(s string) string {
	s = strings.Map(func(r rune) rune {
		if (r >= 'a' && r <= 'z') || (r >= '0' && r <= '9') {
			return r
		}
		return '-'
	}, strings.ToLower(s))
	return strings.Trim(s, "-")
}

func validName(s string) bool {
	return len(s) <= maxName && consistsOf(s, "abcdefghijklmnopqrstuvwxyz0123456789-")
}

func validSlot(s string) bool {
	return len(s) <= maxPostgresIdentifierBytes && consistsOf(s, "abcdefghijklmnopqrstuvwxyz0123456789_")
}

// consistsOf reports whether s is not empty and has only the allowed characters.
func consistsOf(s, allowed string) bool { return s != "" && strings.Trim(s, allowed) == "" }

// DefaultSchema returns the schema that a connector's name omits, and that a table without one is usually in.
func (c *Config) DefaultSchema() string {
	if c.Source.MySQL() {
		return c.Source.Database
	}
	return "public"
}

// DefaultName returns the name of a connector whose first table is t.
func (c *Config) DefaultName(t Table) string {
	return deriveName(c.Source.Database, c.DefaultSchema(), t)
}

// WithName returns a copy of c with another name, and with the slot and publication that go with it by default.
func (c *Config) WithName(name string) *Config {
	other := *c
	other.Name = name
	if !c.Source.MySQL() {
		other.Postgres.Slot = postgresName(name)
		other.Postgres.Publication = postgresName(name)
	}
	return &other
}

func postgresName(connector string) string { return strings.ReplaceAll(connector, "-", "_") }
