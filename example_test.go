package outboxd_test

import (
	"context"
	"fmt"
	"os"
	"os/signal"

	"github.com/outboxd/outboxd"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/stdout"
)

// Publish an outbox table to Kafka until the process is interrupted.
func Example() {
	connector, err := outboxd.New(outboxd.Config{
		SourceURL: "postgres://outboxd@127.0.0.1:5432/shop",
		Tables:    []string{"outbox"},
		Brokers:   []string{"127.0.0.1:9092"},
		Env:       []string{"OUTBOXD_DELIVERY=exactly-once"},
	})
	if err != nil {
		fmt.Println(err)
		return
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := connector.Run(ctx); err != nil {
		fmt.Println(err)
	}
}

// Send events to any sink.Sink. The module in examples/webhook implements one.
func Example_ownSink() {
	output := &stdout.Output{Writer: os.Stderr}
	connector, err := outboxd.New(outboxd.Config{
		SourceURL:  "mysql://outboxd@127.0.0.1:3306/shop",
		Checkpoint: "file:outboxd.checkpoint",
		OpenSink:   func(context.Context) (sink.Sink, error) { return stdout.New(output), nil },
	})
	if err != nil {
		fmt.Println(err)
		return
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := connector.Run(ctx); err != nil {
		fmt.Println(err)
	}
}

// An error that needs an operator has a stable code.
func ExampleNew_invalidConfig() {
	_, err := outboxd.New(outboxd.Config{SourceURL: "sqlite://shop"})
	if f := fault.As(err); f != nil {
		fmt.Println(f.Code, f.Exit)
	}
	// Output: config_invalid 2
}

func ExampleConnector_Status() {
	connector, err := outboxd.New(outboxd.Config{SourceURL: "postgres://outboxd@127.0.0.1:5432/shop", Brokers: []string{"127.0.0.1:9092"}})
	if err != nil {
		fmt.Println(err)
		return
	}
	status := connector.Status()
	fmt.Println(status.State, status.EventsDelivered)
	// Output: starting 0
}
