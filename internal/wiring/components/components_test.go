package components

import (
	"fmt"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/internal/contract/login"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql"
)

func TestComponentsFollowConfiguration(t *testing.T) {
	t.Parallel()
	for url, want := range map[string]string{
		"postgres://relay@127.0.0.1:1/shop": "components.postgresSource", "mysql://relay@127.0.0.1:1/shop": "components.mysqlSource", "mariadb://relay@127.0.0.1:1/shop": "components.mysqlSource",
	} {
		c := configtest.Load(t, "OUTBOXD_SOURCE_URL="+url)
		db, err := NewSource(c, c.Source.Login, nil, zap.NewNop())
		if err != nil {
			t.Fatalf("%s: %v", url, err)
		}
		if got := fmt.Sprintf("%T", db); got != want {
			t.Errorf("%s: source = %s, want %s", url, got, want)
		}
	}
	for setting, want := range map[string]string{"OUTBOXD_CHECKPOINT=file:checkpoint": "file.leasedStore", "OUTBOXD_CHECKPOINT=kafka:checkpoints": "topic.leasedStore"} {
		if s := NewStore(configtest.Load(t, setting), zap.NewNop()); fmt.Sprintf("%T", s) != want {
			t.Errorf("%s: %T", setting, s)
		}
	}
	c := configtest.Load(t, "OUTBOXD_AUTO_SETUP=false", "OUTBOXD_CHECKPOINT=kafka:checkpoints")
	topic := CheckpointTopic(c)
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
	got := mysqlConfig(c, c.Source.Login, nil)
	credentials, _, err := c.Source.Account.Read()
	if err != nil {
		t.Fatal(err)
	}
	if want := (login.Credentials{User: "other", Password: "secret"}); credentials != want {
		t.Errorf("credentials = %v, want %v", credentials, want)
	}

	// Functions cannot be compared.
	got.Snapshot.Aggregate = nil
	got.Snapshot.Timestamp = nil
	got.Columns = nil
	got.TimeZone = nil
	want := mysql.Config{
		URL: "mysql://relay@127.0.0.1:1/shop", Name: "shop-a", Tables: []mysql.TableName{{Name: "a"}, {Schema: "b", Name: "C"}},
		ServerID: 77, Place: mysql.PositionFile, Hold: 3 << 20, New: source.StartAuto, OnUpdate: source.UpdateStop,
		Snapshot: mysql.Snapshot{Where: "id > 5", OrderBy: "id"},
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("%+v, want %+v", got, want)
	}
}

// Only the source opens the files that its URL names, so it must report them as configuration errors.
func TestMissingCAFileInMySQLURL(t *testing.T) {
	t.Parallel()
	c := configtest.Load(t, "OUTBOXD_SOURCE_URL=mysql://relay@127.0.0.1:1/shop?ssl-ca="+filepath.Join(t.TempDir(), "absent"))
	_, err := NewSource(c, c.Source.Login, nil, zap.NewNop())
	if !fault.Is(err, fault.CodeConfig) {
		t.Fatalf("error = %v, want %s", err, fault.CodeConfig)
	}
	if !strings.Contains(err.Error(), "absent") {
		t.Errorf("error %q does not name the file", err)
	}
}
