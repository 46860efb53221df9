package wiring

import (
	"fmt"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/login"
	"github.com/outboxd/outboxd/source/mysql"
)

func TestComponentsFollowConfiguration(t *testing.T) {
	t.Parallel()
	for url, want := range map[string]string{
		"postgres://relay@127.0.0.1:1/shop": "*postgres.Source", "mysql://relay@127.0.0.1:1/shop": "*mysql.Source", "mariadb://relay@127.0.0.1:1/shop": "*mysql.Source",
	} {
		c := configtest.Load(t, "OUTBOXD_SOURCE_URL="+url)
		db, err := New(c).NewDatabase(nil, zap.NewNop())
		if err != nil {
			t.Fatalf("%s: %v", url, err)
		}
		if got := fmt.Sprintf("%T", db); got != want {
			t.Errorf("%s: source = %s, want %s", url, got, want)
		}
	}
	for setting, want := range map[string]string{"OUTBOXD_CHECKPOINT=file:checkpoint": "*file.Store", "OUTBOXD_CHECKPOINT=kafka:checkpoints": "*topic.Store"} {
		if s := New(configtest.Load(t, setting)).NewStore(zap.NewNop()); fmt.Sprintf("%T", s) != want {
			t.Errorf("%s: %T", setting, s)
		}
	}
	c := configtest.Load(t, "OUTBOXD_AUTO_SETUP=false", "OUTBOXD_CHECKPOINT=kafka:checkpoints")
	topic := New(c).CheckpointTopic()
	if topic.CreateTopic {
		t.Error("CreateTopic is set although OUTBOXD_AUTO_SETUP is false")
	}
	if want := "checkpoints"; topic.Topic != want {
		t.Errorf("Topic = %q, want %q", topic.Topic, want)
	}
	if topic.Name != c.Name {
		t.Errorf("Name = %q, want %q", topic.Name, c.Name)
	}
	if len(topic.Conn.Brokers) != 1 {
		t.Errorf("Brokers = %q, want one", topic.Conn.Brokers)
	}
}

func TestMySQLConfig(t *testing.T) {
	t.Parallel()
	c := configtest.Load(t, "OUTBOXD_SOURCE_URL=mysql://relay:secret@127.0.0.1:1/shop", "OUTBOXD_SOURCE_USER=other", "OUTBOXD_TABLES=a,b.C",
		"OUTBOXD_MYSQL_SERVER_ID=77", "OUTBOXD_MYSQL_POSITION=file", "OUTBOXD_ON_UPDATE=stop", "OUTBOXD_BUFFER_BYTES=3MiB", "OUTBOXD_SNAPSHOT_WHERE=id > 5", "OUTBOXD_SNAPSHOT_ORDER_BY=id")
	p := New(c)
	got := p.mysqlConfig(p.databaseConfig(nil))
	credentials, _, err := c.Source.ReadCredentials()
	if err != nil {
		t.Fatal(err)
	}
	if want := (login.Credentials{User: "other", Password: "secret"}); credentials != want {
		t.Errorf("credentials = %v, want %v", credentials, want)
	}

	// Functions cannot be compared.
	got.Snapshot.Aggregate = nil
	got.Snapshot.Aggregates = nil
	got.Snapshot.HostIDs = nil
	got.Snapshot.Timestamp = nil
	got.Amending.Columns = nil
	got.AddColumns = nil
	got.Columns = nil
	got.TimeZone = nil
	got.TablesWith = nil
	want := mysql.Config{
		URL: "mysql://relay@127.0.0.1:1/shop", Account: p.user.account, Name: "shop-a", Tables: []source.TableName{{Name: "a"}, {Schema: "b", Name: "C"}},
		ServerID: 77, Place: mysql.PositionFile, Hold: 3 << 20, New: source.StartAuto, OnUpdate: source.UpdateStop,
		Snapshot: database.SnapshotConfig{Where: "id > 5", OrderBy: "id"},
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("%+v, want %+v", got, want)
	}
}

// Only the source opens the files that its URL names, so it must report them as configuration errors.
func TestMissingCAFileInMySQLURL(t *testing.T) {
	t.Parallel()
	c := configtest.Load(t, "OUTBOXD_SOURCE_URL=mysql://relay@127.0.0.1:1/shop?ssl-ca="+filepath.Join(t.TempDir(), "absent"))
	_, err := New(c).NewDatabase(nil, zap.NewNop())
	if !fault.Is(err, fault.CodeConfig) {
		t.Fatalf("error = %v, want %s", err, fault.CodeConfig)
	}
	if !strings.Contains(err.Error(), "absent") {
		t.Errorf("error %q does not name the file", err)
	}
}

func TestEachUserLogsInAsConfigured(t *testing.T) {
	t.Parallel()
	p := NewInstance(configtest.Load(t, "OUTBOXD_NAME=shop", "OUTBOXD_SOURCE_AUTH=aws-iam", "OUTBOXD_SETUP_URL=postgres://admin:secret@127.0.0.1:1/shop"))
	expect.Equal(t, "the name of the AWS session", p.signer.SessionName, "outboxd-shop")
	expect.Equal(t, "the source has a token", p.iamToken() != nil, true)
	expect.Equal(t, "the setup user has a token", p.AsSetupUser().iamToken() != nil, false)
	expect.Equal(t, "the setup user borrows the source's session", p.AsSetupUser().user.session != nil, false)
	expect.Equal(t, "without a URL of its own, the maintenance user is the source's", p.AsMaintenanceUser().user == p.user, true)
	expect.Equal(t, "a connector without IAM has a signer", New(configtest.Load(t)).signer != nil, false)
}

// Only clients with the same Shared reuse each other's connections, and only one Account counts a user's failed logins.
func TestPartsForOtherSettingsShareTheLogins(t *testing.T) {
	t.Parallel()
	p := NewInstance(configtest.Load(t, "OUTBOXD_KAFKA_TLS=on"))
	other := p.For(p.WithName("other"))
	expect.Equal(t, "the checkpoint topic has the sink's identity", other.CheckpointTopic().Conn.Security == p.SinkConfig().Security, true)
	expect.Equal(t, "the user is shared", other.user == p.user, true)
	expect.Equal(t, "another connector has that identity", New(p.Config).Cluster().Security == p.Cluster().Security, false)
}

func TestConnectorsWithEqualSettingsShareNoKafkaState(t *testing.T) {
	t.Parallel()
	c := configtest.Load(t)
	one, other := New(c).Cluster(), New(c).Cluster()
	expect.Equal(t, "a connector's clients have a common state", one.Shared != nil, true)
	expect.Equal(t, "the other connector has it too", other.Shared == one.Shared, false)
}

func TestEventuatesIDsOrderItsTiedRows(t *testing.T) {
	t.Parallel()
	for preset, compares := range map[string]bool{"eventuate": false, "cap": true, "none": true} {
		aggregateOf := New(configtest.Load(t, "OUTBOXD_PRESET="+preset)).aggregates(&source.Table{Schema: "public", Name: "outbox"})
		expect.Equal(t, preset+": keys are compared", aggregateOf != nil, compares)
	}
}
