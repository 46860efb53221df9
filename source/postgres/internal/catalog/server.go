package catalog

import (
	"context"
	"errors"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
)

// ErrStandby is not a fault: it ends when the server is promoted or the address points to a primary.
var ErrStandby = errors.New("the server is a standby: waiting for a primary")

// Settings are the server settings that matter to outboxd.
type Settings struct {
	Version             int // server_version_num
	WALLevel            string
	InRecovery          bool
	SynchronousStandbys string // synchronous_standby_names
}

// ReadSettings returns the server's settings.
func (c *Conn) ReadSettings(ctx context.Context) (s Settings, err error) {
	const query = `SELECT current_setting('server_version_num')::int,
		current_setting('wal_level'),
		pg_is_in_recovery(),
		current_setting('synchronous_standby_names')`
	err = c.QueryRow(ctx, query).Scan(&s.Version, &s.WALLevel, &s.InRecovery, &s.SynchronousStandbys)
	return s, client.Wrap(err, "read the server's settings")
}

// RequirePgoutput fails if the server forbids the plugin. Only a role that may read all settings can see that.
func (c *Conn) RequirePgoutput(ctx context.Context) error {
	var list *string
	err := c.QueryRow(ctx, "SELECT (SELECT setting FROM pg_settings WHERE name = $1)", client.OutputPluginsSetting).Scan(&list)
	if err != nil || list == nil {
		return client.Wrap(err, "read %s", client.OutputPluginsSetting)
	}
	var plugins []string
	for plugin := range strings.SplitSeq(*list, ",") {
		if plugin = strings.Trim(plugin, ` "`); plugin != "" {
			plugins = append(plugins, plugin)
		}
	}
	if slices.Contains(plugins, "pgoutput") {
		return nil
	}
	return client.PluginNotAllowedError(nil, c.Provider().SetList(client.OutputPluginsSetting, append(plugins, "pgoutput")))
}

// CountsAsStandby reports whether the server may treat a session with this application_name as a synchronous standby.
// Every commit would then wait until it is in Kafka and checkpointed.
func (s Settings) CountsAsStandby(application string) bool {
	return slices.ContainsFunc(standbyName.FindAllString(s.SynchronousStandbys, -1), func(name string) bool {
		name = strings.Trim(name, `"`)
		return name == "*" || strings.EqualFold(name, application)
	})
}

// standbyName matches a word of synchronous_standby_names.
var standbyName = regexp.MustCompile(`"(?:[^"]|"")*"|[^\s,()"]+`)

// ReadConnectionLimit returns the lower of the role's and the database's CONNECTION LIMIT.
func (c *Conn) ReadConnectionLimit(ctx context.Context) (database.ConnectionLimit, error) {
	const query = `
		SELECT CASE WHEN rolsuper THEN 0 ELSE greatest(allowed, 0) END, format('ALTER %s %I CONNECTION LIMIT 20', kind, name)
		FROM pg_roles, pg_database,
		     LATERAL (VALUES (rolconnlimit, 'ROLE', rolname), (datconnlimit, 'DATABASE', datname)) limits(allowed, kind, name)
		WHERE rolname = session_user AND datname = current_database()
		ORDER BY allowed < 0, allowed
		LIMIT 1`
	l := database.ConnectionLimit{ForSnapshot: 3, ForMarking: 4}
	err := c.QueryRow(ctx, query).Scan(&l.Allowed, &l.Raise)
	return l, client.Wrap(err, "read the connection limit")
}

// CurrentDatabase returns the database's name as slots and positions have it. The URL may omit it, or name a proxy's
// alias.
func (c *Conn) CurrentDatabase(ctx context.Context) (name string, err error) {
	err = c.QueryRow(ctx, "SELECT current_database()").Scan(&name)
	return name, client.Wrap(err, "read the database's name")
}

// FlushLSN returns the end of the flushed WAL, or ErrStandby if the server is in recovery.
func (c *Conn) FlushLSN(ctx context.Context) (end pglogrepl.LSN, err error) {
	err = c.run(ctx, flushLSNRequest(&end))
	return end, err
}

func flushLSNRequest(end *pglogrepl.LSN) request {
	return request{
		what: "read the end of the WAL",
		sql:  "SELECT CASE WHEN pg_is_in_recovery() THEN '0/0' ELSE pg_current_wal_flush_lsn()::text END",
		read: func(rows pgx.Rows) error {
			if err := intoRow(end)(rows); err != nil {
				return err
			}
			if *end == 0 {
				return ErrStandby
			}
			return nil
		},
	}
}

// InsertLSN returns the end of the last WAL record, which may not be flushed yet.
func (c *Conn) InsertLSN(ctx context.Context) (pglogrepl.LSN, error) {
	const query = `SELECT pg_current_wal_insert_lsn()::text,
		current_setting('wal_block_size')::bigint,
		pg_size_bytes(current_setting('wal_segment_size'))`
	var next pglogrepl.LSN
	var pageBytes, segmentBytes uint64
	if err := c.QueryRow(ctx, query).Scan(&next, &pageBytes, &segmentBytes); err != nil {
		return 0, client.Wrap(err, "read the end of the WAL")
	}

	// The server reports where the next record starts. On an empty page that is after the header, which no reader
	// reaches until something is written.
	const (
		pageHeaderBytes    = 24
		segmentHeaderBytes = 40 // the first page of a segment has a longer header
	)
	switch {
	case uint64(next)%segmentBytes == segmentHeaderBytes:
		next -= segmentHeaderBytes
	case uint64(next)%pageBytes == pageHeaderBytes:
		next -= pageHeaderBytes
	}
	return next, nil
}

// ManagedByPatroni reports whether Patroni has a session on the server.
func (c *Conn) ManagedByPatroni(ctx context.Context) (managed bool, err error) {
	const query = `SELECT EXISTS (SELECT FROM pg_stat_activity WHERE application_name LIKE 'Patroni%')`
	err = c.QueryRow(ctx, query).Scan(&managed)
	return managed, err
}
