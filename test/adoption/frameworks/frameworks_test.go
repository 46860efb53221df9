package frameworks

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }

func TestWatermill(t *testing.T) {
	t.Parallel()
	program := goProgram(t, "watermill")
	for _, service := range []string{"postgres", "mysql"} {
		for _, preset := range []string{"watermill", "watermill-forwarder"} {
			for start, snapshot := range map[string]bool{"empty": false, "snapshot": true} {
				t.Run(service+"/"+preset+"/"+start, func(t *testing.T) {
					t.Parallel()
					db, topic := harness.NewDatabase(t, service), harness.Unique("orders_")
					s := scenario{
						db: db, topic: topic, program: program, env: map[string]string{"DRIVER": "pgx", "DSN": db.URL("cdc")},
						table: "watermill_" + topic, preset: preset, key: "metadata:$.customer", snapshot: snapshot,
					}
					if my, ok := db.(*harness.MySQL); ok {
						s.env["DRIVER"], s.env["DSN"] = "mysql", fmt.Sprintf("root@tcp(%s)/%s", my.Addr(), my.Name)
					}
					if preset == "watermill-forwarder" {
						s.env["FORWARDER"], s.table, s.key = "true", "watermill_forwarder_topic", "payload:$.metadata.customer"
					}
					s.run(t)
				})
			}
		}
	}
}

func TestEventuateTram(t *testing.T) {
	t.Parallel()
	db := harness.NewMySQL(t, "mysql")
	scenario{
		db: db, topic: harness.Unique("com.example.Order"), program: javaProgram(t, "eventuate"),
		env: map[string]string{
			"SPRING_DATASOURCE_URL":                  fmt.Sprintf("jdbc:mysql://%s/%s?user=root&characterEncoding=UTF-8", db.Addr(), db.Name),
			"SPRING_DATASOURCE_DRIVER_CLASS_NAME":    "com.mysql.cj.jdbc.Driver",
			"EVENTUATE_DATABASE_SCHEMA":              db.Name,
			"EVENTUATELOCAL_KAFKA_BOOTSTRAP_SERVERS": harness.Brokers(t)[0],
		},
		table: "message", preset: "eventuate", snapshot: true,
	}.run(t)
}

func TestSpringModulith(t *testing.T) {
	t.Parallel()
	db := harness.NewPostgres(t, "postgres")
	scenario{
		db: db, topic: "order.OrderPlaced", program: javaProgram(t, "modulith"),
		env: map[string]string{
			"SPRING_DATASOURCE_URL":  fmt.Sprintf("jdbc:postgresql://%s/%s?user=cdc&password=cdc-pw", db.Addr(), db.Name),
			"SPRING_DATASOURCE_TYPE": "org.springframework.jdbc.datasource.SimpleDriverDataSource",
		},
		table: "event_publication", preset: "modulith", key: "payload:$.customer", snapshot: true,
	}.run(t)
}

func TestSymfonyMessenger(t *testing.T) {
	t.Parallel()
	program := script(t, "symfony", "php", "main.php")
	for _, serializer := range []string{"json", "php"} {
		t.Run(serializer, func(t *testing.T) {
			t.Parallel()
			db := harness.NewMySQL(t, "mysql")
			s := scenario{
				db: db, topic: harness.Unique("orders_"), program: program,
				env: map[string]string{
					"DATABASE_URL": fmt.Sprintf("mysql://root@%s/%s?charset=utf8mb4", db.Addr(), db.Name),
					"SERIALIZER":   serializer,
				},
				table: "messenger_messages", preset: "symfony", key: "body:$.customer", snapshot: true,
			}
			if serializer == "php" { // the body is not JSON
				s.key, s.fixedKey = "queue_name", s.topic
			}
			s.run(t)
		})
	}
}

func TestDjangoOutboxPattern(t *testing.T) {
	t.Parallel()
	db := harness.NewPostgres(t, "postgres")
	host, port, _ := strings.Cut(db.Addr(), ":")
	scenario{
		db: db, topic: harness.Unique("orders_"), program: script(t, "django", "python", "main.py"),
		env:   map[string]string{"PGHOST": host, "PGPORT": port, "PGDATABASE": db.Name, "PGUSER": "cdc", "PGPASSWORD": "cdc-pw"},
		table: "published", preset: "django", key: "body:$.customer", snapshot: true,
	}.run(t)
}
