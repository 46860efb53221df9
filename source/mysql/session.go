package mysql

import (
	"context"
	"fmt"
	"strings"
)

// sessionSettings override the global variables and init_connect in every session. Only MariaDB executes
// a /*M! comment, and only MySQL one with a version from 50700 to 99999.
var sessionSettings = "SET " + strings.Join([]string{
	// Results have the same text as binlog rows, and our literals mean what they say.
	"NAMES utf8mb4 COLLATE utf8mb4_general_ci",
	"sql_mode = 0", // '' would be NULL under EMPTY_STRING_IS_NULL
	"time_zone = '+00:00'",
	"timestamp = DEFAULT",
	"sql_auto_is_null = 0",
	"lc_messages = 'en_US'", // some errors differ only in their text

	// An idle session holds no metadata lock. DDL would wait for it, and the application's inserts for the DDL.
	"autocommit = 1",
	"completion_type = 'NO_CHAIN'",

	// Results are complete, however long they take.
	"sql_select_limit = 18446744073709551615",
	"max_join_size = 18446744073709551615",
	"sql_big_selects = 1",
	"wait_timeout = 28800",
	fmt.Sprintf("net_write_timeout = %d", int(writeTimeout.Seconds())),
}, ", ") +
	" /*!50708 , max_execution_time = 0 */" +
	" /*M!100300 , max_statement_time = 0, idle_transaction_timeout = 0, idle_readonly_transaction_timeout = 0 */" +
	" /*!80030 , show_gipk_in_create_table_and_information_schema = ON */" + // binlog rows include a generated primary key
	" /*M! , skip_replication = 0 */" // or the server omits marked transactions from our dump

// Additional settings of the lease's session and of a snapshot's.
var leaseSettings = fmt.Sprintf("SET wait_timeout = %d", int(leaseIdle.Seconds()))

var snapshotSettings = fmt.Sprintf("SET wait_timeout = 31536000, max_sort_length = %d", MaxSortLength)

// configure makes a new session independent of the server's defaults.
func (q *Session) configure(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, ConnectTimeout)
	defer cancel()
	_, err := q.Query(ctx, "SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ")
	if err == nil && q.IsInTransaction() { // init_connect opened one, perhaps for an audit row
		_, err = q.Query(ctx, "COMMIT AND NO CHAIN NO RELEASE")
	}
	if err == nil {
		_, err = q.Query(ctx, sessionSettings)
	}
	return err
}
