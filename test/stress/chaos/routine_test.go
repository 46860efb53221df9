package chaos

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/load"
)

// rotateBinlog purges a binlog as soon as it has been read, as managed services do. Its last transaction is not an
// event. Then the connectors reconnect or restart, and none may stop.
func (r *run) rotateBinlog(random *rand.Rand) {
	r.drain()
	r.exec("UPDATE aggregates SET seq = seq + 1 WHERE id = 0")
	r.exec("FLUSH BINARY LOGS")
	_, newest := r.mysql().LogFiles(r.t)
	r.waitForStandby()
	r.await("the binlogs that were read are purged", func() bool { return r.purgeBinlogs(newest) })
	for _, c := range r.connectors() { // the server has sent the files, but they may still be on their way
		waitUpTo(20*time.Second, func() bool {
			return slices.ContainsFunc(c.instances(), func(in *instance) bool { return strings.Contains(in.status().Positions.Saved, newest) })
		})
	}
	if random.IntN(2) == 0 {
		r.detail("restart the transient host")
		r.restartTransient()
	}
	r.detail("reset the connections")
	r.eachDatabaseLink((*faultproxy.Proxy).Cut)
	r.startWriters()
	r.awaitNewRow()
}

// throttleProducers commits far more than a quota allows within a Kafka transaction's timeout. The quota stays until
// the round's rows are delivered.
func (r *run) throttleProducers(random *rand.Rand) func() {
	rate := pick(random, 128<<10, 256<<10)
	r.detail("producer_byte_rate = %d", rate)
	r.alterQuota(kadm.AlterClientQuotaOp{Key: "producer_byte_rate", Value: float64(rate)})
	r.round.last = append(r.round.last, func() { r.alterQuota(kadm.AlterClientQuotaOp{Key: "producer_byte_rate", Remove: true}) })
	r.startLoad(r.outbox, load.Config{Events: 15 * rate >> 10, Padding: 1 << 10, SingleTransaction: true})
	return nil
}

// outlastRetention keeps a row from outboxd for most of the topics' retention. Its record must then be readable for at
// least half the retention, which Kafka counts from the timestamp.
func (r *run) outlastRetention(*rand.Rand) func() {
	const retention = 20 * time.Second
	r.setTopics("retention.ms", fmt.Sprint(retention.Milliseconds()))
	r.round.last = append(r.round.last, func() { r.setTopics("retention.ms", "") })
	r.eachDatabaseLink(disconnect)
	key, committed := r.insert(0), time.Now()
	return func() {
		time.Sleep(time.Until(committed.Add(retention * 3 / 4)))
		r.round.notBefore[key] = time.Now().Add(-retention / 2)
		r.eachDatabaseLink((*faultproxy.Proxy).Heal)
	}
}

func (r *run) alterQuota(op kadm.AlterClientQuotaOp) {
	client, err := kgo.NewClient(kgo.SeedBrokers(harness.Brokers(r.t)...))
	if err != nil {
		r.t.Fatal(err)
	}
	defer client.Close()
	entry := kadm.AlterClientQuotaEntry{Entity: kadm.ClientQuotaEntity{{Type: "client-id", Name: new("outboxd")}}, Ops: []kadm.AlterClientQuotaOp{op}}
	r.await("the quota is changed", func() bool {
		results, err := kadm.NewClient(client).AlterClientQuotas(r.t.Context(), []kadm.AlterClientQuotaEntry{entry})
		return err == nil && results[0].Err == nil
	})
}
