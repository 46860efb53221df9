package main

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"testing"

	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/sinktest"
)

// receiver is an endpoint that stores the events it acknowledges.
type receiver struct {
	mu       sync.Mutex
	messages []sink.Message
	broken   bool
}

func (r *receiver) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var events []event
	if err := json.NewDecoder(request.Body).Decode(&events); err != nil || r.broken {
		w.WriteHeader(http.StatusInternalServerError)
		return
	}
	for _, e := range events {
		r.messages = append(r.messages, sink.Message{Topic: e.Topic, Key: e.Key, Value: e.Value, Headers: e.Headers, Timestamp: e.Timestamp})
	}
}

func TestSinkContract(t *testing.T) {
	sinktest.Run(t, func(t *testing.T) sinktest.Rig {
		r := &receiver{}
		server := httptest.NewServer(r)
		t.Cleanup(server.Close)
		return sinktest.Rig{
			Sink: newWebhook(server.URL), Topic: "orders",
			Read: func(*testing.T) []sink.Message {
				r.mu.Lock()
				defer r.mu.Unlock()
				return slices.Clone(r.messages)
			},
			Break: func(*testing.T) {
				r.mu.Lock()
				defer r.mu.Unlock()
				r.broken = true
			},
		}
	})
}
