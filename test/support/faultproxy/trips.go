package faultproxy

import (
	"bytes"
	"slices"
	"sync"
)

// keptBytes is how much of a request Trips keeps. It includes the first topic of a Produce request.
const keptBytes = 400

// Trips counts the sequential round trips of one client, across all of its connections through some delay lines.
//
// A request belongs to the trip after the latest one whose response the client has been given, on any connection.
// Requests that are sent together, or on several connections at once, thus share a trip. Opening a connection is a
// trip, and so is the greeting of a server that speaks first.
//
// The count is exact if the line's delay is longer than the client and the servers take to respond. Otherwise
// concurrent requests fall out of step, and it is too high, but never too low.
type Trips struct {
	mu          sync.Mutex
	completed   int // the latest trip whose response was delivered
	connections int
	requests    []Request
}

// Request is what a client sent in one piece.
type Request struct {
	Trip       int
	Server     string
	Connection int    // numbered from 1, across all servers
	Data       []byte // its beginning; nil for the opening of the connection
}

// Completed returns the number of round trips so far.
func (t *Trips) Completed() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.completed
}

// Requests returns the requests so far, in the order in which they were sent.
func (t *Trips) Requests() []Request {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Clone(t.requests)
}

// countedConn is one connection's part of the count. The methods of a nil countedConn do nothing.
type countedConn struct {
	trips  *Trips
	server string
	number int
	opened int // the trip of the TCP handshake
	last   int // the trip of the last request
}

func (t *Trips) open(server string) *countedConn {
	if t == nil {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.connections++
	c := &countedConn{trips: t, server: server, number: t.connections, opened: t.completed + 1, last: t.completed + 2}
	t.requests = append(t.requests, Request{Trip: c.opened, Server: server, Connection: c.number})
	return c
}

// sent notes that the client has sent data.
func (c *countedConn) sent(data []byte) {
	if c == nil {
		return
	}
	t := c.trips
	t.mu.Lock()
	defer t.mu.Unlock()
	c.last = max(t.completed, c.opened) + 1 // the client's kernel completes the handshake with the line at once
	kept := bytes.Clone(data[:min(len(data), keptBytes)])
	t.requests = append(t.requests, Request{Trip: c.last, Server: c.server, Connection: c.number, Data: kept})
}

// answering returns the trip of the data that the server has just sent.
func (c *countedConn) answering() int {
	if c == nil {
		return 0
	}
	c.trips.mu.Lock()
	defer c.trips.mu.Unlock()
	return c.last
}

// delivered notes that the client is being given a response of that trip.
func (c *countedConn) delivered(trip int) {
	if c == nil {
		return
	}
	c.trips.mu.Lock()
	defer c.trips.mu.Unlock()
	c.trips.completed = max(c.trips.completed, trip)
}
