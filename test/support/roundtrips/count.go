package roundtrips

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/outboxd/outboxd/test/support/faultproxy"
)

// Count is the result of one measurement.
type Count struct {
	Trips       int
	Connections int // that were opened

	requests []faultproxy.Request // with their trips numbered from 1
}

// newCount returns the count of the trips after one, up to and including another.
func newCount(requests []faultproxy.Request, after, last int) Count {
	c := Count{Trips: last - after}
	for _, r := range requests {
		if r.Trip <= after || r.Trip > last {
			continue
		}
		r.Trip -= after
		c.requests = append(c.requests, r)
		if r.Data == nil {
			c.Connections++
		}
	}
	slices.SortStableFunc(c.requests, func(a, b faultproxy.Request) int { return a.Trip - b.Trip })
	return c
}

// Trace lists the requests, each with its trip, its server and its connection.
func (c Count) Trace() string {
	var trace strings.Builder
	for _, r := range c.requests {
		fmt.Fprintf(&trace, "%3d  %s/%d  %s\n", r.Trip, r.Server, r.Connection, describe(r))
	}
	return trace.String()
}

// describe returns the kind of a request, and the text in it.
func describe(r faultproxy.Request) string {
	if r.Data == nil {
		return "connect"
	}
	words := strings.FieldsFunc(string(r.Data), func(c rune) bool { return c <= ' ' || c > '~' })
	if key, ok := kafkaKey(r); ok {
		words = slices.DeleteFunc(words, func(word string) bool { return len(word) < 8 })
		words = slices.Insert(words, 0, key.Name())
	}
	const width = 160
	text := strings.Join(words, " ")
	return text[:min(len(text), width)]
}

// kafkaKey returns the API key of a request to the broker, which follows the four bytes of its size.
func kafkaKey(r faultproxy.Request) (key kmsg.Key, ok bool) {
	if r.Server != "kafka" || len(r.Data) < 6 {
		return 0, false
	}
	return kmsg.Key(binary.BigEndian.Uint16(r.Data[4:])), true
}
