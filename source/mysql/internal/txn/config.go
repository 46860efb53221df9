package txn

import (
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/contract/capability"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/schema"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// Config configures a Decoder.
type Config struct {
	Tables    []sqltext.TableName
	Tenants   TenantConfig
	Server    client.Server
	Connector string // OUTBOXD_NAME, for error messages
	OnUpdate  source.OnUpdate
	// Updates, if not nil, learns of the updates that change a published column.
	Updates capability.UpdateWatcher
	// BufferLimit is how many bytes of one transaction's rows are buffered before its commit. See ErrRewind.
	BufferLimit int
	// Delivered, if not nil, identifies rows to omit.
	Delivered *Delivered
	// RenamesOnly makes the decoder ignore rows and only collect the result of Decoder.Renames.
	RenamesOnly bool
	// EndsAtDrop ends the stream when a table is dropped or renamed, instead of following its name.
	EndsAtDrop bool
	Logger     *zap.Logger
}

// Lookup queries the server for what the binlog omits.
type Lookup struct {
	// Columns returns a table's current columns. rowTime is when the row to be decoded was logged. Unless it is zero,
	// Columns fails if the table was rebuilt after that time.
	Columns func(t sqltext.TableName, rowTime time.Time) ([]binlog.ColumnDefinition, error)
	// History extends a table's history to the end of the binlog.
	History func(TableHistory) (TableHistory, error)
	// Charset loads the table that converts a character set to UTF-8.
	Charset func(name string) (binlog.CharsetTable, error)

	// The checks that need one of the following are skipped if it is nil.

	TableExists func(sqltext.TableName) (bool, error)
	// Describe returns the current definitions of those tables that it can read.
	Describe func([]sqltext.TableName) (*schema.Set, error)
	// IsLogged reports whether a table's rows pass the server's binlog filters.
	IsLogged func(sqltext.TableName) (bool, error)
	// TransactionEnd returns the offset after the transaction that begins at start.
	TransactionEnd func(start binlog.Coordinates) (uint64, error)
	// ReadFile has the server read a whole binlog file, on another connection.
	ReadFile func(name string) error
	// Unlogged is called with the configured name of a table that may have received rows without row events. The
	// position has not passed the cause yet.
	Unlogged func(sqltext.TableName)
	// FindPrepared returns an XA transaction that was prepared before the decoder's start, or nil if it has no outbox
	// rows. decided is where the transaction with its XA COMMIT begins.
	FindPrepared func(id string, decided binlog.Coordinates) (*PreparedXA, error)
}
