package deadletter

import (
	"encoding/json"
	"fmt"
	"strconv"

	"github.com/outboxd/outboxd/sink"
)

// head is the key and the headers of an event where they leave no room for the value.
type head struct {
	Key       []byte `json:"key"` // base64, as all of these: they need not be text
	Headers   []pair `json:"headers"`
	Tombstone bool   `json:"tombstone,omitempty"`
}

type pair struct {
	Name  []byte `json:"name"`
	Value []byte `json:"value"`
}

func named(headers []sink.Header) (all []pair) {
	for _, h := range headers {
		all = append(all, pair{[]byte(h.Name), h.Value})
	}
	return all
}

func size(headers []sink.Header) int { return (&sink.Message{Headers: headers}).Size() }

// takeHead gives m the key and headers that stand before its value, and returns the value.
func takeHead(m *sink.Message, value []byte, length string) ([]byte, error) {
	n, err := strconv.Atoi(length)
	if err != nil || n < 0 || n > len(value) {
		return nil, fmt.Errorf("%.20q bytes of %d", length, len(value))
	}
	var in head
	if err := json.Unmarshal(value[:n], &in); err != nil {
		return nil, err
	}
	m.Key = in.Key
	for _, h := range in.Headers {
		m.Headers = append(m.Headers, sink.Header{Name: string(h.Name), Value: h.Value})
	}
	if in.Tombstone {
		return nil, nil
	}
	return value[n:], nil
}
