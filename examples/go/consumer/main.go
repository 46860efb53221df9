// Command consumer adds one statement line for each deposit, however often its event is delivered.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"log"
	"os"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// handle commits the event's id and its effect together, or does nothing if the id is already in the inbox.
func handle(ctx context.Context, db *pgx.Conn, record *kgo.Record) error {
	i := slices.IndexFunc(record.Headers, func(h kgo.RecordHeader) bool { return h.Key == "id" })
	if i < 0 {
		return errors.New("the record has no id header")
	}
	id := string(record.Headers[i].Value)
	var event struct {
		Account         string
		Amount, Balance int64
	}
	if err := json.Unmarshal(record.Value, &event); err != nil {
		return err
	}
	return pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		inserted, err := tx.Exec(ctx, "INSERT INTO inbox (event_id) VALUES ($1) ON CONFLICT DO NOTHING", id)
		if err != nil {
			return err
		}
		if inserted.RowsAffected() == 0 {
			log.Printf("skipped duplicate %s", id)
			return nil
		}
		_, err = tx.Exec(ctx, "INSERT INTO statement_lines (account, amount, balance) VALUES ($1, $2, $3)",
			event.Account, event.Amount, event.Balance)
		return err
	})
}

// security returns the options for TLS and SCRAM, or none if KAFKA_USERNAME is not set.
func security() []kgo.Opt {
	user := os.Getenv("KAFKA_USERNAME")
	if user == "" {
		return nil
	}
	pem, err := os.ReadFile(os.Getenv("KAFKA_CA_FILE"))
	if err != nil {
		log.Fatalf("KAFKA_CA_FILE: %v", err)
	}
	authorities := x509.NewCertPool()
	if !authorities.AppendCertsFromPEM(pem) {
		log.Fatal("KAFKA_CA_FILE has no PEM certificate")
	}
	return []kgo.Opt{
		kgo.DialTLSConfig(&tls.Config{RootCAs: authorities}),
		kgo.SASL(scram.Auth{User: user, Pass: os.Getenv("KAFKA_PASSWORD")}.AsSha512Mechanism()),
	}
}

func main() {
	ctx := context.Background()
	db, err := pgx.Connect(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	consumer, err := kgo.NewClient(append(security(),
		kgo.SeedBrokers(strings.Split(os.Getenv("KAFKA_BROKERS"), ",")...),
		kgo.ConsumeTopics(os.Getenv("KAFKA_TOPIC")),
		kgo.ConsumerGroup(os.Getenv("KAFKA_GROUP")),
		kgo.InstanceID(os.Getenv("KAFKA_INSTANCE")),
		kgo.ConsumeStartOffset(kgo.NewOffset().AtStart()),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.DisableAutoCommit(),
		kgo.BlockRebalanceOnPoll(),
	)...)
	if err != nil {
		log.Fatal(err)
	}
	for {
		fetches := consumer.PollRecords(ctx, 100)
		fetches.EachError(func(_ string, _ int32, err error) { log.Fatal(err) })
		for record := range fetches.RecordsAll() {
			if err := handle(ctx, db, record); err != nil {
				log.Fatalf("partition %d, offset %d: %v", record.Partition, record.Offset, err)
			}
		}
		// Commit the offsets last. After a crash the events arrive again, and the inbox skips them.
		if err := consumer.CommitUncommittedOffsets(ctx); err != nil {
			log.Fatal(err)
		}
		consumer.AllowRebalance()
	}
}
