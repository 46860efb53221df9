package mysql

import (
	"cmp"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/session"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/mysql/internal/txn"
)

// Config configures a Source. URL is mysql://user@host[:port][,host…]/database?ssl-mode=…, or mariadb://…. Its
// parameters are named as in the mysql client: ssl-mode, ssl-ca, ssl-cert, ssl-key, socket. A table without a schema is
// in the URL's database.
type Config struct {
	database.Config

	// ServerID identifies outboxd among the server's replicas. If 0, it is derived from Name and URL.
	ServerID uint32
	// Place selects the kind of the first position. PositionAuto uses GTIDs if the server has them.
	// Later positions keep the kind of the checkpoint.
	Place PositionMode
	// Hold is how many bytes of one transaction's outbox rows are buffered until its commit.
	// A larger transaction is read twice. The default is 32 MiB.
	Hold int64
	// Silence is how long the server may send nothing, not even a heartbeat, before the stream fails.
	// The default is 9 s.
	Silence time.Duration
}

func (c Config) client() client.Config {
	return client.Config{
		URL:      c.URL,
		Account:  c.Account,
		Session:  c.Session,
		IAMToken: c.IAMToken,
		Name:     c.Name,
		ServerID: c.ServerID,
	}
}

func (c Config) tables() session.Config {
	cfg := session.Config{RequireGTIDs: c.Place == PositionGTID, ForceFile: c.Place == PositionFile}
	for _, t := range c.Tables {
		cfg.Tables = append(cfg.Tables, sqltext.TableName(t))
	}
	return cfg
}

func (c Config) decoder(log *zap.Logger) txn.Config {
	return txn.Config{
		Connector:   c.Name,
		OnUpdate:    c.OnUpdate,
		Amending:    &c.Amending,
		Columns:     c.Columns,
		BufferLimit: int(cmp.Or(c.Hold, defaultHold)),
		Logger:      log,
	}
}

const defaultHold = 32 << 20

// PositionMode selects the kind of the first position.
type PositionMode string

// The values of OUTBOXD_MYSQL_POSITION.
const (
	PositionAuto PositionMode = "auto"
	PositionGTID PositionMode = "gtid"
	PositionFile PositionMode = "file"
)
