package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"time"
)

// exampleInsert is a single line, so that it can be pasted into the terminal.
const exampleInsert = `INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) ` +
	`VALUES ('order', '1', 'OrderPlaced', '{"total": 42}');`

// springCommand returns the command that runs examples/spring. The outbox table exists already, so Flyway is told to
// take the database as its baseline, which skips the first migration.
func springCommand(db database, broker string) string {
	address, user, password := db.jdbc()
	return strings.Join([]string{
		"SPRING_DATASOURCE_URL=" + address,
		"SPRING_DATASOURCE_USERNAME=" + user,
		"SPRING_DATASOURCE_PASSWORD=" + password,
		"SPRING_KAFKA_BOOTSTRAP_SERVERS=" + broker,
		"SPRING_FLYWAY_BASELINE_ON_MIGRATE=true",
		"mvn -f examples/spring spring-boot:run",
	}, " ")
}

// try runs a database, Kafka and outboxd until ctx is done. It executes each line
// of in as SQL and writes the consumed records to out.
func try(ctx context.Context, o options, con *console, in io.Reader, out io.Writer) (err error) {
	db, err := startDatabase(ctx, o, con)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.stop()) }()
	kafka, err := startKafka()
	if err != nil {
		return err
	}
	defer kafka.Close()
	consumer, err := newConsumer(kafka.ListenAddrs(), func(r record, _ bool) {
		_, _ = fmt.Fprintf(out, "%s/%d received event %d: key %s, %s, %s\n",
			topic, r.Partition, r.ID, r.Key, r.EventType, r.Value)
	})
	if err != nil {
		return err
	}
	defer consumer.client.Close()
	s := &scenario{opts: o, console: con, db: db, brokers: kafka.ListenAddrs()}
	p, err := s.startOutboxd(ctx)
	if err != nil {
		return err
	}
	defer p.kill()

	_, port, _ := net.SplitHostPort(s.brokers[0])
	_, _ = fmt.Fprintf(out, `
The database, Kafka and outboxd are running. Press Ctrl-C to stop. Status page: http://%s/

Paste this statement here to commit an event, then watch it arrive from Kafka:

%s

You can also connect your own clients:

%s
kafka-console-consumer.sh --bootstrap-server 127.0.0.1:%s --topic %s --from-beginning `+
		`--property print.key=true --property print.headers=true

Or start the Spring Boot example in another terminal, with Java 25 and Maven:

%s

Then make a deposit, and watch the example's log:

curl -d amount=42 127.0.0.1:8080/accounts/alice/deposits

`, p.addr, exampleInsert, db.clientCommand(), port, topic, springCommand(db, "127.0.0.1:"+port))

	alive, stopWatching := p.whileRunning(ctx)
	defer stopWatching()
	go func() { // runs until the process exits, because a terminal read cannot be canceled
		lines := bufio.NewScanner(in)
		for lines.Scan() {
			if statement := strings.TrimSpace(lines.Text()); statement != "" {
				if err := db.exec(alive, statement); err != nil {
					_, _ = fmt.Fprintln(out, err)
				}
			}
		}
	}()
	err = consumer.run(alive)
	if alive.Err() == nil { // the consumer has failed
		return err
	}
	if ctx.Err() == nil { // outboxd has exited
		return context.Cause(alive)
	}
	stopWatching()
	return p.stop(30 * time.Second)
}
