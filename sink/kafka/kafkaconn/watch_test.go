package kafkaconn

import (
	"context"
	"errors"
	"os"
	"testing"
	"time"
)

// silentActivity returns a connection to address that has waited for a minute. It starts no probe.
func silentActivity(t *testing.T, w *watch, address string, p purpose, api int16) *activity {
	t.Helper()
	a := &activity{dialer: &dialer{watch: w}, address: address, purpose: p}
	a.lifetime, a.abort = context.WithCancelCause(t.Context())
	a.wait = wait{since: time.Now().Add(-time.Minute), api: api}
	w.add(a)
	return a
}

func TestWhichSilentConnectionsAreClosed(t *testing.T) {
	t.Parallel()
	const createTopics = 19
	for _, c := range []struct {
		name               string
		address, responder string // a and b are the bootstrap addresses; a, b and c are listed
		purpose            purpose
		api                int16
		hasMetadata        bool
		metadataOnly       bool
		closed             bool
	}{
		{name: "leader that has left", address: "gone", responder: "a", purpose: forLeader, api: apiProduce, closed: true},
		{name: "slow leader", address: "b", responder: "a", purpose: forLeader, api: apiProduce},
		{name: "slow handshake with a leader", address: "b", responder: "a", purpose: forLeader, api: apiVersions},
		{name: "responder that omits itself", address: "gone", responder: "gone", purpose: forLeader, api: apiProduce},
		{name: "address that need not be listed", address: "alias", responder: "a", purpose: forAddress, api: apiVersions},
		{name: "client's first broker", address: "b", responder: "a", api: apiVersions, closed: true},
		{name: "client that cannot know the responder", address: "b", responder: "c", api: apiVersions},
		{name: "client's broker is the responder", address: "a", responder: "a", api: apiMetadata},
		{name: "client that may want a leader", address: "b", responder: "a", api: apiVersions, hasMetadata: true},
		{name: "client's broker has left", address: "gone", responder: "a", api: apiVersions, hasMetadata: true, closed: true},
		{name: "client for metadata", address: "c", responder: "a", api: apiMetadata, hasMetadata: true, metadataOnly: true, closed: true},
		{name: "client that creates a topic", address: "c", responder: "a", api: createTopics, hasMetadata: true, metadataOnly: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			w := newWatch([]string{"a", "b"})
			a := silentActivity(t, w, c.address, c.purpose, c.api)
			a.dialer.hasMetadata.Store(c.hasMetadata)
			a.dialer.metadataOnly.Store(c.metadataOnly)
			w.judge(c.responder, []string{"a", "b", "c"}, time.Now())
			if err := a.closedByWatch(); (err != nil) != c.closed {
				t.Errorf("closed with %v, want it closed: %t", err, c.closed)
			}
		})
	}
}

// The responder may be on another listener, and never list the address.
func TestUnlistedBrokerThatRespondsIsSpared(t *testing.T) {
	t.Parallel()
	w := newWatch([]string{"a", "b"})
	closes := func(listed ...string) bool {
		a := silentActivity(t, w, "b", forLeader, apiProduce)
		defer w.remove(a)
		w.judge("a", listed, time.Now())
		return a.closedByWatch() != nil
	}
	if !closes("a") {
		t.Fatal("the first connection stays open")
	}
	w.noteResponse("b")
	if closes("a") {
		t.Error("a connection is closed although the broker has responded since")
	}
	if closes("a", "b") || !closes("a") {
		t.Error("the broker is not judged afresh after it was listed")
	}
}

func TestNoBrokerIsRefusedWithoutResponder(t *testing.T) {
	t.Parallel()
	w := newWatch([]string{"a", "b"})
	w.noteOvertaken("a", "b")
	if w.refusal("a") == nil {
		t.Error("the silent broker is not refused")
	}
	w.noteFailure("b")
	if err := w.refusal("a"); err != nil {
		t.Errorf("after the responder has failed: %v", err)
	}
}

func TestSilentHandshakeIsNoConnection(t *testing.T) {
	t.Parallel()
	conf := Cluster{}.SaramaConfig(t.Context())
	conf.Net.ReadTimeout = time.Millisecond
	b, err := Connect(conf, listen(t).Addr().String())
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("Connect = %v, %v; want a timeout", b, err)
	}
}
