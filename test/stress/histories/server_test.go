package histories

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/test/support/harness"
)

// services names the test servers that have their vendor's default settings.
var services = map[database]string{postgres: "postgres", mysql: "mysql-nogtid", mariadb: "mariadb-defaults"}

// pastOrigin is the Postgres replication origin of the transactions with past commit times.
const pastOrigin = "past"

// server is a database server that plays one history at a time. A history can therefore set its time zone, purge its
// log and hold transactions open, and a seed's outcome does not depend on the seeds that run beside it.
type server struct {
	db       harness.Database
	clusters [2]*cluster
	http     [2]string // an address for each connector
}

func newServer(t *testing.T, kind database) *server {
	harness.Disposable(t, services[kind])
	s := &server{db: harness.NewDatabase(t, services[kind]), http: [2]string{harness.FreeAddr(t), harness.FreeAddr(t)}}
	s.db.SQL().SetMaxIdleConns(0) // no session outlives its history
	if db, ok := s.db.(*harness.MySQL); ok {
		db.Exec(t, fmt.Sprintf("GRANT ALL ON %s.* TO %s", db.Name, db.Name))
	}
	s.clusters = [2]*cluster{newCluster(t, "OUTBOXD_TEST_KAFKA"), newCluster(t, "OUTBOXD_TEST_KAFKA_SECOND")}
	return s
}

// cluster is a Kafka cluster of one broker.
type cluster struct {
	broker string
	client *kgo.Client
	admin  *kadm.Client
}

func newCluster(t *testing.T, variable string) *cluster {
	broker := harness.RequireEnv(t, variable)
	client, err := kgo.NewClient(kgo.SeedBrokers(broker), kgo.MetadataMinAge(100*time.Millisecond)) // topics are used at once
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	return &cluster{broker, client, kadm.NewClient(client)}
}

// reset removes what the previous history left, and sets the time zone.
func (s *server) reset(h *history) {
	admin := s.connect(h)
	defer admin.close()
	switch db := s.db.(type) {
	case *harness.Postgres:
		db.LosePosition(h.t)
		for _, publication := range admin.column("SELECT pubname FROM pg_publication") {
			admin.exec("DROP PUBLICATION " + publication)
		}
		admin.exec("SELECT pg_replication_origin_create('" + pastOrigin + "') WHERE pg_replication_origin_oid('" + pastOrigin + "') IS NULL")
		admin.exec("DROP SCHEMA public CASCADE", "CREATE SCHEMA public AUTHORIZATION cdc")
	case *harness.MySQL:
		admin.exec("DROP DATABASE "+db.Name, "CREATE DATABASE "+db.Name, "FLUSH BINARY LOGS")
	}
	s.setZone(h)
}

func (s *server) setZone(h *history) {
	admin := s.connect(h)
	defer admin.close()
	if h.world.database == postgres {
		admin.exec("ALTER SYSTEM SET timezone = '"+postgresZones[h.world.zone]+"'", "SELECT pg_reload_conf()")
	} else {
		admin.exec("SET GLOBAL time_zone = '" + h.world.zone + "'")
	}
}

// postgresZones has names without daylight saving time. Postgres would read an offset with the POSIX sign.
var postgresZones = map[string]string{"+00:00": "UTC", "-08:00": "Pacific/Pitcairn", "+09:00": "Asia/Tokyo"}

// endOfLog returns the server's current position, as checkpoint set accepts it.
func (s *server) endOfLog(h *history) string {
	admin := s.connect(h)
	defer admin.close()
	switch h.world.database {
	case postgres:
		return admin.column("SELECT pg_current_wal_lsn()::text")[0]
	case mysql:
		return strings.Join(admin.rows("SHOW BINARY LOG STATUS")[0][:2], ":")
	default:
		return strings.Join(admin.rows("SHOW MASTER STATUS")[0][:2], ":")
	}
}
