package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/outboxd/outboxd/sink"
)

// event is one element of the JSON array in a request. Byte slices are encoded as base64.
type event struct {
	Topic     string        `json:"topic"`
	Key       []byte        `json:"key"`
	Value     []byte        `json:"value"`
	Headers   []sink.Header `json:"headers"`
	Timestamp time.Time     `json:"timestamp"`
}

// webhook posts one batch at a time, which preserves order. A 2xx response acknowledges the batch.
// After any other outcome the connector opens a new sink and resends everything after its last acknowledged position.
type webhook struct {
	endpoint  string
	client    http.Client
	closed    chan struct{}
	closeOnce sync.Once

	mu  sync.Mutex // held during Publish
	err error      // once set, every later batch fails, so that none overtakes a failed one
}

func newWebhook(endpoint string) *webhook {
	return &webhook{endpoint: endpoint, closed: make(chan struct{}), client: http.Client{
		Timeout: 30 * time.Second,
		// Following a redirect can turn the POST into a GET, whose 200 would acknowledge events that nobody received.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
}

// Guard has nothing to do, because this sink sends only within Publish.
func (w *webhook) Guard(func() bool) {}

func (w *webhook) Publish(ctx context.Context, batch []sink.Message, done func(error)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.err == nil && len(batch) > 0 {
		w.err = w.post(ctx, batch)
	}
	done(w.err)
}

// Close interrupts a request in progress and waits for its Publish to return.
func (w *webhook) Close(context.Context) error {
	w.closeOnce.Do(func() { close(w.closed) })
	w.mu.Lock()
	defer w.mu.Unlock()
	w.err = errors.New("the webhook sink is closed")
	return nil
}

func (w *webhook) post(ctx context.Context, batch []sink.Message) error {
	events := make([]event, len(batch))
	for i, m := range batch {
		events[i] = event{m.Topic, m.Key, m.Value, m.Headers, m.Timestamp.Truncate(time.Millisecond)}
	}
	body, err := json.Marshal(events)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-w.closed:
			cancel()
		case <-ctx.Done():
		}
	}()
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, w.endpoint, bytes.NewReader(body))
	if err != nil {
		return withoutURL(err)
	}
	request.Header.Set("Content-Type", "application/json")
	response, err := w.client.Do(request)
	if err != nil {
		return withoutURL(err)
	}
	defer response.Body.Close()
	if response.StatusCode/100 != 2 {
		return fmt.Errorf("the webhook responded with status %d", response.StatusCode)
	}
	return nil
}

// withoutURL removes the URL, which may contain a token, from an error that will be logged.
func withoutURL(err error) error {
	if e, ok := errors.AsType[*url.Error](err); ok {
		err = e.Err
	}
	return fmt.Errorf("post to the webhook: %w", err)
}
