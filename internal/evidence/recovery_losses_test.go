package evidence

import (
	"strconv"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
)

// auditOf returns an audit of publishedTable that reports losses, as that of a command does.
func auditOf(p *Proof) *Audit {
	p.Consult(func() *Losses { return &Losses{} }, true)
	audit := NewAudit(p, Cleanup{})
	audit.AddTable(publishedTable)
	return audit
}

func publishedRow(id int) Row {
	return Row{Table: publishedTable.String(), ID: []byte(strconv.Itoa(id))}
}

// The rows 11 to 20 went to a mistaken topic. Three of them remain, and a letter says whether a recovery finds a row's
// record, publishes it, or leaves it without one.
func TestRecoveryEndsADetourOnlyIfEveryRowGetsARecord(t *testing.T) {
	t.Parallel()
	for fates, wantOffers := range map[string]int{"fff": 0, "fpp": 0, "lff": 1, "plp": 1, "ffl": 1, "lll": 1} {
		p := proofAfter(t, "aba", idsUpTo)
		recovery := NewRecovery(auditOf(p), RecoveryRules{})
		for i, fate := range strings.Split(fates, "") {
			switch row := publishedRow(11 + i); fate {
			case "f":
				recovery.Found(row)
			case "p":
				recovery.Settle(row, recovery.Examine(row, Absent), Published)
			default:
				recovery.Settle(row, Finding{}, ExcludedAsUnverified) // no loss is known for it, so only its period can tell
			}
		}
		p.state.Apply(recovery.Finished())
		expect.Equal(t, fates+": offers afterwards", len(p.Offers(&Losses{})), wantOffers)
	}
}
