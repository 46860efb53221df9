package client

import (
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/login"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// Error numbers for which the library has no name.
const (
	codeErrorWritingFile           = 3
	codeSecureTransportRequired    = 3159
	codeMySQLAccountLocked         = 3118
	codeMariaDBAccountLocked       = 4151
	codeMySQLTooManyFailedLogins   = 3955
	codeMariaDBTooManyFailedLogins = 4150
	codeMySQLInvalidJSONText       = 3141
	codeMySQLInvalidJSONPath       = 3143
	codeMariaDBJSONSyntax          = 4038
	codeMySQLFirstRegexpError      = 3685
	codeMySQLLastRegexpError       = 3697
	codeProxySQLHostgroupLocked    = 9006 // its rules route a statement away from the session's server

	codeMariaDBSkipReplicationInTransaction = 1929
)

// Explain converts the errors that a retry cannot fix into faults: those about the connection, privileges and
// unsupported features. It returns other errors unchanged.
func Explain(err error) error {
	switch ErrorCode(err) {
	case mysql.ER_ACCESS_DENIED_ERROR, mysql.ER_DBACCESS_DENIED_ERROR, mysql.ER_ACCESS_DENIED_NO_PASSWORD_ERROR:
		return fault.New(fault.CodeAccessDenied, fault.ExitConfig, err, "database authentication failed", login.CheckPassword,
			fault.Do("Then check that the user may connect from this host, and whether it requires TLS."))

	case mysql.ER_PLUGIN_IS_NOT_LOADED: // MySQL 8.4 also sends it for some users that do not exist
		const fix = "Check the user in OUTBOXD_SOURCE_URL or OUTBOXD_SOURCE_USER. If it is right, change the account to an authentication plugin that the server loads (caching_sha2_password on MySQL)."
		return fault.Config(fault.CodeAccessDenied, fix, err, "the user does not exist, or its authentication plugin is disabled")

	case mysql.ER_HOST_NOT_PRIVILEGED:
		const fix = "Check the host in OUTBOXD_SOURCE_URL. If it is right, create the user for the address that the message names."
		return fault.Config(fault.CodeAccessDenied, fix, err, "no user of this server may connect from this host")

	case mysql.ER_HOST_IS_BLOCKED:
		return fault.New(fault.CodeAccessDenied, fault.ExitConfig, err, "the server has blocked this host (max_connect_errors)",
			fault.Run("As an administrator, run:", "mysqladmin flush-hosts"))

	case codeMySQLAccountLocked, codeMariaDBAccountLocked:
		const fix = "Check the user in OUTBOXD_SOURCE_URL or OUTBOXD_SOURCE_USER. If it is right, unlock the account."
		return fault.Config(fault.CodeAccessDenied, fix, err, "the account is locked")

	case codeMySQLTooManyFailedLogins, codeMariaDBTooManyFailedLogins:
		const fix = "Correct the password in every client of this account. Then have an administrator unlock it with `ALTER USER … ACCOUNT UNLOCK`."
		return fault.Config(fault.CodeAccessDenied, fix, err, "the account is locked after too many failed logins")

	case mysql.ER_MUST_CHANGE_PASSWORD, mysql.ER_MUST_CHANGE_PASSWORD_LOGIN:
		const fix = "Set a new password on the server, and in OUTBOXD_SOURCE_PASSWORD or its file."
		return fault.Config(fault.CodeAccessDenied, fix, err, "the user's password has expired")

	case codeSecureTransportRequired:
		const fix = "Set ssl-mode=REQUIRED in OUTBOXD_SOURCE_URL."
		return fault.Config(fault.CodeAccessDenied, fix, err, "the server requires TLS")

	case mysql.ER_NEW_ABORTING_CONNECTION:
		const fix = "Grant this user what the statements in init_connect need, or correct them. The server's error log has the cause."
		return fault.Config(fault.CodeServerSetting, fix, err, "the server's init_connect failed")

	case mysql.ER_TABLEACCESS_DENIED_ERROR, mysql.ER_COLUMNACCESS_DENIED_ERROR, mysql.ER_SPECIFIC_ACCESS_DENIED_ERROR:
		const fix = "Grant the privilege that the message names to outboxd's user."
		return fault.Config(fault.CodeGrantMissing, fix, err, "a privilege is missing")

	case mysql.ER_BAD_DB_ERROR:
		const fix = "Correct the database name in OUTBOXD_SOURCE_URL. If the application's migrations create the database, start outboxd again after they have run."
		return fault.Config(fault.CodeConfig, fix, database.MissingDatabase(err), "the database does not exist")
	}

	var certificate *tls.CertificateVerificationError
	switch {
	case errors.As(err, &certificate):
		const fix = "Set ssl-ca to the CA that signed the server's certificate, and use a host name that the certificate lists. The mode VERIFY_CA skips the name check, and REQUIRED skips verification."
		return fault.Config(fault.CodeConfig, fix, err, "the server's certificate could not be verified")

	case lacksTLS(err):
		const fix = "Enable TLS on the server, or set ssl-mode=PREFERRED to allow unencrypted connections."
		return fault.Config(fault.CodeConfig, fix, err, "ssl-mode requires TLS, but the server does not offer it")

	case lacksAuthPlugin(err):
		const fix = "Check the user in OUTBOXD_SOURCE_URL or OUTBOXD_SOURCE_USER. If it is right, change the account to caching_sha2_password (MariaDB: mysql_native_password or ed25519)."
		return fault.Config(fault.CodeAccessDenied, fix, err, "outboxd does not support the account's authentication plugin")
	}
	return explainUnsupported(err)
}

// explainIAM is Explain for the error of connecting with a token.
func explainIAM(user string, err error) error {
	code := ErrorCode(err)
	switch {
	case code == mysql.ER_ACCESS_DENIED_ERROR, code == mysql.ER_PLUGIN_IS_NOT_LOADED:
		const fix = "Enable IAM database authentication on the instance or cluster, create the user with IDENTIFIED WITH AWSAuthenticationPlugin AS 'RDS', allow rds-db:connect for this user in the IAM policy, and connect to the RDS endpoint itself, not to a DNS alias."
		return fault.Config(fault.CodeAccessDenied, fix, err, "IAM authentication failed for user %q", user)

	case errors.As(err, new(*tls.CertificateVerificationError)):
		const fix = "Download " + login.RDSBundle + ", set ssl-ca to its path, and connect to the RDS endpoint itself."
		return fault.Config(fault.CodeConfig, fix, err, "the server's certificate could not be verified")

	case lacksTLS(err):
		const fix = "Connect to the RDS endpoint itself, or unset OUTBOXD_SOURCE_AUTH."
		return fault.Config(fault.CodeConfig, fix, err, "the server offers no TLS, but IAM authentication requires it")
	}
	return Explain(err)
}

// FixConnectDirectly is the fix for a server that lacks a feature of every supported one.
const FixConnectDirectly = "Point OUTBOXD_SOURCE_URL directly at a MySQL or MariaDB server, not at a proxy or a compatible product. If it already is, report this error."

// explainUnsupported returns a fault if err says that the server lacks or forbids a feature, and otherwise err.
func explainUnsupported(err error) error {
	var my *mysql.MyError
	if !errors.As(err, &my) {
		return err
	}
	says := func(text string) bool { return strings.Contains(my.Message, text) }
	switch my.Code {
	case mysql.ER_UNKNOWN_ERROR: // also sent for temporary failures
		if says("pxc_strict_mode") {
			return fault.New(fault.CodeServerSetting, fault.ExitConfig, err, "Percona XtraDB Cluster forbids a statement that outboxd needs",
				fault.Detail("Percona intends the mode MASTER for clusters that write to one node."),
				fault.SQL("", "SET GLOBAL pxc_strict_mode = 'MASTER'; -- on every node and in its configuration file"))
		}
	case codeProxySQLHostgroupLocked:
		if says("locked to hostgroup") {
			return fault.Config(fault.CodeServerSetting, fixProxySQL, err,
				"ProxySQL's query rules route the statements of one session to different servers")
		}
	case mysql.ER_UNKNOWN_COM_ERROR:
		if !says("WSREP") { // with that word it comes from a Galera node that is not ready, and is temporary
			return unsupportedError(err)
		}
	case mysql.ER_NOT_SUPPORTED_YET:
		if says("_LOCK in cluster") {
			return fault.Config(fault.CodeServerSetting, "Upgrade MariaDB to the latest release of its series.", err,
				"this MariaDB release forbids GET_LOCK in a Galera cluster, and the lease needs it")
		}
		return unsupportedError(err)
	case mysql.ER_PARSE_ERROR, mysql.ER_UNKNOWN_SYSTEM_VARIABLE, mysql.ER_SP_DOES_NOT_EXIST,
		mysql.ER_UNKNOWN_TABLE, mysql.ER_UNSUPPORTED_PS, mysql.ER_WRONG_VALUE_FOR_VAR,
		mysql.ER_INCORRECT_GLOBAL_LOCAL_VAR, mysql.ER_VARIABLE_IS_READONLY:
		return unsupportedError(err)
	}
	return err
}

func unsupportedError(err error) error {
	return fault.Config(fault.CodeServerSetting, FixConnectDirectly, err, "the server does not support a request that outboxd needs")
}

// lacksAuthPlugin reports whether the library does not know the account's authentication plugin. The library has no
// error value for this.
func lacksAuthPlugin(err error) bool {
	if code := ErrorCode(err); code != 0 {
		return code == mysql.ER_NOT_SUPPORTED_AUTH_MODE || code == mysql.ER_SERVER_IS_IN_SECURE_AUTH_MODE
	}
	return messageContains(err, "auth plugin '", "unknown auth plugin name")
}

// lacksTLS reports whether the server offers no TLS. The library has no error value for this.
func lacksTLS(err error) bool {
	return messageContains(err, "does not support TLS")
}

// lacksGreeting reports whether the server's first packet was not read. The library has no error value for this.
func lacksGreeting(err error) bool {
	return messageContains(err, "readInitialHandshake")
}

// errNoGreeting means that the server sent nothing in time. It may be a stalled MySQL server, or a server of another
// kind that waits for the client to speak first. The two cannot be told apart, so the error is retried.
var errNoGreeting = errors.New("the port is open but sends no MySQL greeting, so the server is stalled or of another kind (PostgreSQL needs postgres://)")

// messageContains reports whether err is not nil and its message contains one of the phrases.
func messageContains(err error, phrases ...string) bool {
	if err == nil {
		return false
	}
	return slices.ContainsFunc(phrases, func(phrase string) bool { return strings.Contains(err.Error(), phrase) })
}

// ErrorCode returns the server's error number in err, or 0.
func ErrorCode(err error) uint16 {
	if my, ok := errors.AsType[*mysql.MyError](err); ok {
		return my.Code
	}
	return 0
}

// SpaceFix is that of database.TableReader.
func SpaceFix(err error) string {
	switch ErrorCode(err) {
	case codeErrorWritingFile, mysql.ER_DISK_FULL, mysql.ER_RECORD_FILE_FULL:
		return "Give the database more temporary space."
	}
	return ""
}

// fromServer reports whether err is the server's answer to a statement, rather than a failure of the connection.
func fromServer(err error) bool { return ErrorCode(err) != 0 }

// RetriedErrorFix returns the advice that `outboxd check` prints for an error that `outboxd run` retries, or "".
func RetriedErrorFix(err error) string {
	switch ErrorCode(err) {
	case mysql.ER_CON_COUNT_ERROR:
		return "Close unused connections to the server (SHOW PROCESSLIST), or raise max_connections."
	case mysql.ER_TOO_MANY_USER_CONNECTIONS, mysql.ER_USER_LIMIT_REACHED:
		return "Close this user's unused connections (SHOW PROCESSLIST), or raise the limit that the message names."
	}
	switch {
	case errors.Is(err, errNoGreeting):
		return "Start OUTBOXD_SOURCE_URL with postgres:// if the server is PostgreSQL. Otherwise check its host and port, usually 3306, and the server's log."
	case errors.Is(err, ErrNotReady):
		return "Rejoin the node to its cluster, or add the other nodes to OUTBOXD_SOURCE_URL."
	case errors.Is(err, errReadOnly):
		return "Add the primary to the hosts in OUTBOXD_SOURCE_URL, or wait for the failover to finish."
	case errors.Is(err, errAuroraFailover):
		return "Wait for the failover to finish. In a global database, use the primary cluster's endpoint."
	}
	return ""
}

// ServerCause returns the error that Explain wrapped, for a caller that has a more specific fault.
func ServerCause(err error) error {
	if f := fault.As(err); f != nil && f.Err != nil {
		return f.Err
	}
	return err
}

// IsInvalidSQL reports whether the server rejected a statement or a value in it.
func IsInvalidSQL(err error) bool {
	var my *mysql.MyError
	if !errors.As(err, &my) || my.Code == mysql.ER_NO_SUCH_TABLE {
		return false
	}
	if slices.Contains(invalidSQLCodes, my.Code) {
		return true
	}
	if codeMySQLFirstRegexpError <= my.Code && my.Code <= codeMySQLLastRegexpError {
		return true
	}
	// The SQLSTATE classes 42 and 22 are "syntax error or access rule violation" and "data exception".
	return strings.HasPrefix(my.State, "42") || strings.HasPrefix(my.State, "22")
}

// invalidSQLCodes are the errors about a statement or a value whose SQLSTATE may not show that.
var invalidSQLCodes = []uint16{
	// Names and subqueries
	mysql.ER_NO_DB_ERROR,
	mysql.ER_NON_UNIQ_ERROR,
	mysql.ER_OPERAND_COLUMNS,
	mysql.ER_SUBQUERY_NO_1_ROW,

	// Functions, including those that write
	mysql.ER_INVALID_GROUP_FUNC_USE,
	mysql.ER_WRONG_PARAMCOUNT_TO_NATIVE_FCT,
	mysql.ER_WRONG_PARAMETERS_TO_NATIVE_FCT,
	mysql.ER_CANT_UPDATE_USED_TABLE_IN_SF_OR_TRG,
	mysql.ER_CANT_EXECUTE_IN_READ_ONLY_TRANSACTION,

	// Collations
	mysql.ER_CANT_AGGREGATE_2COLLATIONS,
	mysql.ER_CANT_AGGREGATE_3COLLATIONS,
	mysql.ER_CANT_AGGREGATE_NCOLLATIONS,

	// Values
	mysql.ER_TRUNCATED_WRONG_VALUE,
	mysql.ER_TRUNCATED_WRONG_VALUE_FOR_FIELD,
	mysql.ER_WRONG_VALUE_FOR_TYPE,
	mysql.ER_WRONG_VALUE,
	codeMySQLInvalidJSONText,
	codeMySQLInvalidJSONPath,
	codeMariaDBJSONSyntax,
}

// ParseErrorPacket parses an error packet: the byte 0xff, a code of two bytes, optionally '#' and an SQLSTATE of five
// bytes, and the message.
func ParseErrorPacket(b []byte) error {
	if len(b) < 3 {
		return binlog.ErrTruncated
	}
	text := b[3:]
	if len(text) >= 6 && text[0] == '#' {
		text = text[6:]
	}
	return mysql.NewError(binary.LittleEndian.Uint16(b[1:]), string(text))
}

// IsTruncatedBinlog reports whether the server says that a file ends inside an event. Only the message identifies this
// error.
func IsTruncatedBinlog(err error) bool {
	return ErrorCode(err) == mysql.ER_MASTER_FATAL_ERROR_READING_BINLOG &&
		messageContains(err, "truncated in the middle of event")
}

// IsUnreadableBinlog reports whether the server says that it cannot read an event from its own file.
// Only the message identifies these errors.
func IsUnreadableBinlog(err error) bool {
	return ErrorCode(err) == mysql.ER_MASTER_FATAL_ERROR_READING_BINLOG &&
		messageContains(err, "bogus data in log event", "did not pass crc check", "exceeded max_allowed_packet")
}

// SchemaUnknownError reports that the columns of unread rows cannot be determined, for the given reason. evidence holds
// the facts that distinguish this change of the table from a later one, such as the coordinates of its statement.
func SchemaUnknownError(t sqltext.TableName, why string, evidence ...any) error {
	f := fault.New(fault.CodeSchemaUnknown, fault.ExitPosition, nil, "the binlog does not fully describe the columns of unread rows",
		fault.Detail("The definition of table %s cannot be used instead: %s.", t, why),
		fault.Do("Set binlog_row_metadata=FULL to have future rows logged with their column names."),
		fault.Run("As a last resort, run this command, which publishes the unread events from the table as it is now:", "outboxd recover"))
	return SchemaChangeError{error: f, ID: fmt.Sprint(t, evidence)}
}

// SchemaChangeError is the result of SchemaUnknownError.
type SchemaChangeError struct {
	error
	ID string // identifies the change, independently of the message's wording
}

func (e SchemaChangeError) Unwrap() error { return e.error }

// IsMissingTable reports whether err says that a table or its database does not exist.
func IsMissingTable(err error) bool {
	code := ErrorCode(err)
	return code == mysql.ER_NO_SUCH_TABLE || code == mysql.ER_BAD_DB_ERROR
}

// IsSelectDenied reports whether err says that the user may not read a table or column.
func IsSelectDenied(err error) bool {
	code := ErrorCode(err)
	return code == mysql.ER_TABLEACCESS_DENIED_ERROR || code == mysql.ER_COLUMNACCESS_DENIED_ERROR
}
