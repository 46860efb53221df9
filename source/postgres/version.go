package postgres

import (
	"fmt"

	"github.com/jackc/pgx/v5"
)

// minVersion is the oldest supported server, as server_version_num. The lease needs its idle_session_timeout.
const minVersion = 140000

const upgradeFix = "upgrade the server to PostgreSQL 14 or newer"

func isPostgres14(conn *pgx.Conn) bool {
	var major int
	_, err := fmt.Sscanf(conn.PgConn().ParameterStatus("server_version"), "%d", &major)
	return err == nil && major == 14
}

// publicationCatalog has the SQL for the parts of the catalog that PostgreSQL 15 added.
type publicationCatalog struct {
	schemas     string // pg_publication_namespace, as a FROM item
	rowFilter   string // of pg_publication_tables p; NULL if there is none
	hasFilter   string // whether pg_publication_rel r has a row filter
	listsColumn string // whether pg_publication_tables p publishes pg_attribute a
}

// catalogOf returns the SQL for the server of conn. A publication on PostgreSQL 14 has no schemas, row filters or column lists.
func catalogOf(conn *pgx.Conn) publicationCatalog {
	if isPostgres14(conn) {
		return publicationCatalog{
			schemas:   "(SELECT 0::oid AS oid, 0::oid AS pnpubid, 0::oid AS pnnspid WHERE false)",
			rowFilter: "NULL::text", hasFilter: "false", listsColumn: "true",
		}
	}
	return publicationCatalog{
		schemas:   "pg_publication_namespace",
		rowFilter: "p.rowfilter", hasFilter: "r.prqual IS NOT NULL", listsColumn: "a.attname = ANY(p.attnames)",
	}
}
