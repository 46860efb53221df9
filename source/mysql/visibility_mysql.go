package mysql

import (
	"context"
	"fmt"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/visibility"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// gtidProof is MySQL's visibilityProof. With OUTBOXD_WAIT_FOR_VISIBILITY, a batch is held back until queries can see
// its transactions, which is later than they appear in the binlog.
//
// The server adds a transaction to gtid_executed after the storage engines have committed it. Every transaction of a
// batch is tested, not just the last, so binlog_order_commits may be off.
type gtidProof struct {
	executed  mysql.MysqlGTIDSet // as of the last probe, so that most batches of a backlog need none
	pending   mysql.MysqlGTIDSet // the transactions of the current batch that executed lacks
	anonymous bool               // the batch has a transaction without a GTID
}

// expect makes b the current batch, and reports whether an earlier probe has already shown it to be visible.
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

// probe asks the server whether the current batch is visible.
func (p *gtidProof) probe(ctx context.Context, q *client.Session) (bool, error) {
	if p.anonymous { // gtid_mode cannot be ON, or the server would not have sent a transaction without a GTID
		return false, visibilityNeedsGTIDsError()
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

// fixKeepReading is advice for enabling GTIDs. The connector must read the transactions without GTIDs beforehand,
// because the server does not send them once gtid_mode is ON.
const fixKeepReading = "if the connector has run before, keep it running without OUTBOXD_WAIT_FOR_VISIBILITY until gtid_mode is ON"

func visibilityNeedsGTIDsError() error {
	const fix = "set gtid_mode to ON with the steps that `outboxd check` prints; " + fixKeepReading
	return fault.Config(fault.CodeServerSetting, fix, nil,
		"OUTBOXD_WAIT_FOR_VISIBILITY is set, but gtid_mode is not ON, so the server cannot prove that a commit is visible")
}
