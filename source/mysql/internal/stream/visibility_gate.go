package stream

import (
	"context"
	"fmt"

	"github.com/go-mysql-org/go-mysql/mysql"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/visibility"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/prereq"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/mysql/internal/txn"
)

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
	return &visibilityGate{Waiter: visibility.Waiter{Fix: client.FixSemiSync, Log: log}, client: c, proof: proof}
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

// gtidProof is MySQL's visibilityProof.
//
// The server adds a transaction to gtid_executed after the storage engines have committed it. Every transaction of a
// batch is tested, not just the last, so binlog_order_commits may be off.
type gtidProof struct {
	executed  mysql.MysqlGTIDSet // as of the last probe, so that most batches of a backlog need none
	pending   mysql.MysqlGTIDSet // the transactions of the current batch that executed lacks
	anonymous bool               // the batch has a transaction without a GTID
}

func (p *gtidProof) expect(b source.Batch) bool {
	p.pending = mysql.NewMysqlGTIDSet()
	p.anonymous = false
	for i := range b.Rows {
		tx := b.Rows[i].Tx
		if i > 0 && tx == b.Rows[i-1].Tx {
			continue
		}
		gtid, err := binlog.ParseGTIDText(tx.ID)
		if err != nil {
			p.anonymous = true
			continue
		}
		single := mysql.IntervalSlice{{Start: gtid.Number, Stop: gtid.Number + 1}}
		if !p.executed[gtid.UUID][gtid.Tag].Contain(single) {
			p.pending.AddGTIDWithTag(gtid.UUID, gtid.Tag, gtid.Number)
		}
	}
	return p.pending.IsEmpty() && !p.anonymous
}

func (p *gtidProof) probe(ctx context.Context, q *client.Session) (bool, error) {
	if p.anonymous { // gtid_mode cannot be ON, or the server would not have sent a transaction without a GTID
		return false, prereq.VisibilityNeedsGTIDsError()
	}
	ctx, cancel := context.WithTimeout(ctx, visibility.QueryTimeout)
	defer cancel()

	// WAIT_FOR_EXECUTED_GTID_SET waits for up to a second, and returns 0 if the set was executed by then.
	pending := sqltext.QuoteString([]byte(p.pending.String()))
	r, err := q.Query(ctx, "SELECT WAIT_FOR_EXECUTED_GTID_SET("+pending+", 1) = 0, @@global.gtid_executed")
	if err != nil {
		return false, err
	}
	p.executed = mysql.NewMysqlGTIDSet()
	if err := p.executed.Update(r.Text(0, 1)); err != nil {
		return false, fmt.Errorf("parse gtid_executed: %w", err)
	}
	return r.Int(0, 0) == 1, nil
}
