package postgres

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// condition returns the WHERE clause for the listing, or "". committed is the result of commitTimeSQL.
func (l *tableList) condition(committed string) string {
	listing, id := l.listing, l.id
	var conditions []string
	addBound := func(operator string, instant, value time.Time) {
		condition := l.createdSQL() + operator + timeLiteral(value)
		if committed != untracked {
			condition = "coalesce(" + committed + operator + timeLiteral(instant) + ", " + condition + ")"
		}
		conditions = append(conditions, condition)
	}
	if !listing.Since.IsZero() {
		addBound(" >= ", listing.Since, l.clock.Lower(listing.Since))
	}
	if !listing.Until.IsZero() {
		addBound(" < ", listing.Until, l.clock.Upper(listing.Until))
	}
	if listing.FromID != "" {
		conditions = append(conditions, pgsql.Quote(id.Name)+" >= "+idBound(id, listing.FromID))
	}
	if listing.ToID != "" {
		conditions = append(conditions, pgsql.Quote(id.Name)+" <= "+idBound(id, listing.ToID))
	}
	if len(listing.IDs) > 0 && id.Name != "" {
		conditions = append(conditions, idCondition(id, listing.IDs))
	}
	if listing.Where != "" {
		conditions = append(conditions, "("+listing.Where+"\n)") // it may end in a line comment
	}
	return snapshot.WhereClause(strings.Join(conditions, " AND "))
}

func timeLiteral(t time.Time) string {
	return pgsql.Literal(t.UTC().Format("2006-01-02 15:04:05.999999Z07:00"))
}

// idCondition omits the ids that the column cannot hold, because they may be another table's.
func idCondition(column source.Column, ids []string) string {
	var literals []string
	for _, id := range ids {
		if canHold(column, id) {
			literals = append(literals, idLiteral(column, id))
		}
		if raw, ok := cmdline.UUIDBytes(id); ok && column.Kind == source.Bytes {
			literals = append(literals, fmt.Sprintf(`'\x%x'`, raw))
		}
	}
	if len(literals) == 0 {
		return "false"
	}
	return pgsql.Quote(column.Name) + " IN (" + strings.Join(literals, ", ") + ")"
}

// idBound is idLiteral for a comparison. A bytea column may hold UUIDs as 16 bytes or as text.
func idBound(column source.Column, id string) string {
	if raw, ok := cmdline.UUIDBytes(id); ok && column.Kind == source.Bytes {
		return fmt.Sprintf(`CASE WHEN length(%s) = 16 THEN bytea '\x%x' ELSE %s END`, pgsql.Quote(column.Name), raw, pgsql.Literal(id))
	}
	return idLiteral(column, id)
}

// idLiteral returns an untyped literal. A binary id may be written as 0x….
func idLiteral(column source.Column, id string) string {
	if digits, ok := strings.CutPrefix(id, "0x"); ok && column.Kind == source.Bytes {
		id = `\x` + digits
	}
	return pgsql.Literal(id)
}

var (
	integerBits = map[string]int{"smallint": 16, "integer": 32, "bigint": 64}
	uuidText    = regexp.MustCompile(`^\{?([0-9a-fA-F]{4}-?){8}\}?$`)
)

// canHold reports whether id may be a value of the column. It knows the usual types and leaves others to the server.
func canHold(column source.Column, id string) bool {
	if bits, ok := integerBits[column.Type]; ok {
		_, err := strconv.ParseInt(id, 10, bits)
		return err == nil
	}
	return column.Type != "uuid" || uuidText.MatchString(id)
}

// requireValidIDs rejects an id that none of the tables can hold.
func requireValidIDs(ids []string, lists []*tableList) error {
	for _, id := range ids {
		if len(lists) > 0 && !slices.ContainsFunc(lists, func(l *tableList) bool { return canHold(l.id, id) }) {
			return fault.Config(fault.CodeConfig, "write the id as that column has it; select by any other value with --where", nil,
				"%q is not a valid id: column %q of table %s has type %s", id, lists[0].id.Name, lists[0].name, lists[0].id.Type)
		}
	}
	return nil
}
