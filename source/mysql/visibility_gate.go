package mysql

import (
	"context"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/visibility"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/txn"
)

// fixSemiSync is the advice for a commit that stays invisible.
const fixSemiSync = "Check the semi-synchronous replicas: SHOW STATUS LIKE 'Rpl_semi_sync%'."

// visibilityProof finds out whether other sessions can see a batch's transactions. MySQL and MariaDB each have one.
type visibilityProof interface {
	// expect makes b the batch that probe asks about. b is the decoder's latest batch, and has rows. The result is true
	// if an earlier probe has already shown that b is visible.
	expect(b source.Batch) bool
	// probe asks the server whether that batch is visible.
	probe(ctx context.Context, q *client.Session) (bool, error)
}

// visibilityGate implements OUTBOXD_WAIT_FOR_VISIBILITY: it holds back each batch until other sessions can see its
// transactions. The server sends a transaction to its replicas before it commits it, so a consumer could otherwise look
// for data that is not there yet.
//
// It runs on the goroutine that produces the stream's batches, so no later position can overtake a batch that waits.
type visibilityGate struct {
	visibility.Waiter
	proof   visibilityProof
	client  *client.Client
	session *client.Session // opened on demand
	err     error           // why a batch did not pass; no later one may, or its rows would be skipped
}

func newVisibilityGate(c *client.Client, dec *txn.Decoder, log *zap.Logger) *visibilityGate {
	var proof visibilityProof = &gtidProof{}
	if c.Server.MariaDB {
		proof = newCommitPositionProof(c, dec)
	}
	return &visibilityGate{Waiter: visibility.Waiter{Fix: fixSemiSync, Log: log}, client: c, proof: proof}
}

// pass returns when b is visible. A nil gate passes every batch.
func (g *visibilityGate) pass(ctx context.Context, b source.Batch) error {
	if g == nil {
		return nil
	}
	if g.err != nil {
		return g.err
	}
	if len(b.Rows) == 0 {
		return nil
	}
	if alreadyVisible := g.proof.expect(b); alreadyVisible {
		return nil
	}
	g.err = g.Await(ctx, g.probe)
	return g.err
}

func (g *visibilityGate) probe(ctx context.Context) (bool, error) {
	if g.session == nil {
		if err := g.connect(ctx); err != nil {
			return false, err
		}
	}
	return g.proof.probe(ctx, g.session)
}

func (g *visibilityGate) connect(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, client.ConnectTimeout)
	defer cancel()
	g.session, err = g.client.Connect(ctx)
	if err != nil {
		return err
	}
	// The session is idle for as long as the outbox is. The timeout is a year, the server's maximum.
	if _, err := g.session.Query(ctx, "SET wait_timeout = 31536000"); err != nil {
		return err
	}
	return g.client.Server.RequireSame(ctx, g.session)
}

func (g *visibilityGate) close() {
	if g != nil && g.session != nil {
		g.session.Disconnect()
	}
}

// requireVisibility returns a fault if the stream must wait for visibility, but the server cannot prove it.
func (c *checker) requireVisibility(ctx context.Context, q *client.Session) error {
	server := q.Server()
	switch {
	case !c.WaitForVisibility:
		return nil
	case server.MariaDB:
		return requireCommitPosition(ctx, q)
	case !server.GTIDMode:
		return visibilityNeedsGTIDsError()
	}
	return nil
}

// CheckVisibility is requireVisibility for `outboxd check`.
func (c *checker) CheckVisibility(ctx context.Context, q *client.Session) (results preflight.Results) {
	if !c.WaitForVisibility {
		return nil
	}
	results.Add("mysql.visibility", "the server can prove that a commit is visible", c.requireVisibility(ctx, q))
	if !q.Server().GTIDMode { // replace the fix of the only result with the steps that enable GTIDs
		results[0].Fix = append([]string{fixKeepReading}, q.Server().EnableGTIDsFix()...)
	}
	return results
}
