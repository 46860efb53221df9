package main

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

const largeSize = 16 << 10

// BenchmarkLargePayloads publishes a Postgres backlog of 50,000 events with 16 KiB of JSON each.
func BenchmarkLargePayloads(b *testing.B) {
	db := newPostgres(b)
	all := []*contender{newContender(b, db, byOutboxd, outboxd{})}
	if !*skipDebezium {
		// The queue holds 128 MiB and the producer as much again, so the heap is Kafka Connect's default.
		all = append(all, newContender(b, db, byDebezium, debezium{heap: "2g", connector: map[string]string{
			"max.batch.size": "1024", "max.queue.size": "8192", "poll.interval.ms": "10",
			"producer.override.batch.size": "1000000", "producer.override.max.request.size": "8388608", "producer.override.buffer.memory": "134217728",
		}}))
	}

	payload := createOrders(b, db, 1000, largeSize) // an order recurs after 16 MiB, far beyond the window of lz4
	compare(b, "large-payloads", all, backlogShape{n: *events / 10, perTx: 10, payload: payload})
}

// createOrders stores distinct orders of about size bytes, and returns a backlogShape.payload that uses them in turn.
func createOrders(b *testing.B, db *harness.Postgres, distinct, size int) string {
	b.Helper()
	random, orders := rand.New(rand.NewPCG(1, 2)), make([]string, distinct)
	for i := range orders {
		orders[i] = randomOrder(random, size)
	}
	db.Exec(b, "CREATE UNLOGGED TABLE orders (id bigint PRIMARY KEY, body jsonb); ALTER TABLE orders ALTER body SET STORAGE EXTERNAL")
	db.Exec(b, "INSERT INTO orders SELECT id - 1, body::jsonb FROM unnest($1::text[]) WITH ORDINALITY o(body, id)", orders)
	return fmt.Sprintf("(SELECT body FROM orders WHERE id = n %% %d) || jsonb_build_object('seq', n)", distinct)
}

// randomOrder returns an order with as many items as fit in about size bytes, spaced as Postgres prints jsonb.
// Like real documents, it has recurring keys, words from a vocabulary, and random identifiers and numbers.
func randomOrder(random *rand.Rand, size int) string {
	vocabulary := strings.Fields(`adjustable aluminium bamboo battery black blue bottle bracket cable canvas ceramic charger
		compact cordless cotton cover desk double filter folding frame garden glass green grey handle heavy holder indoor
		jacket kitchen lamp large leather light linen medium mount outdoor pack portable red replacement round rubber
		set shelf silver small soft stainless stand steel storage strap travel wall waterproof white wireless wooden wool`)
	words := func(n int) string {
		chosen := make([]string, n)
		for i := range chosen {
			chosen[i] = vocabulary[random.IntN(len(vocabulary))]
		}
		return strings.Join(chosen, " ")
	}
	id := func() string {
		return fmt.Sprintf("%08x-%04x-4%03x-a%03x-%012x", random.Uint32(), random.IntN(1<<16), random.IntN(1<<12), random.IntN(1<<12), random.Int64N(1<<48))
	}
	var order strings.Builder
	fmt.Fprintf(&order, `{"orderId": %q, "customerId": %q, "currency": "EUR", "items": [`, id(), id())
	for separator := ""; order.Len() < size-200; separator = ", " {
		fmt.Fprintf(&order, `%s{"id": %q, "sku": "SKU-%07d", "name": %q, "description": %q, "quantity": %d, "unitPrice": %.2f, `+
			`"giftWrap": %t, "warehouse": "WH-%02d", "reservedAt": "2026-03-%02dT%02d:%02d:%02dZ"}`,
			separator, id(), random.IntN(1e7), words(3), words(8+random.IntN(12)), 1+random.IntN(9), 300*random.Float64(),
			random.IntN(10) == 0, random.IntN(20), 1+random.IntN(28), random.IntN(24), random.IntN(60), random.IntN(60))
	}
	return order.String() + "]}"
}
