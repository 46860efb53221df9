package e2e

import (
	"net/http"
	"testing"

	"github.com/outboxd/outboxd/test/harness"
)

// A rolling update with maxUnavailable 0 completes for one and for two replicas, without loss or duplicates. Each new
// replica is ready as a standby before an old one stops.
func TestRollingUpdateCausesNoDuplicates(t *testing.T) {
	variants := []variant{{"postgres", inTopic, harness.Plain}, {"mysql", inTopic, harness.Plain}}
	eachParallel(t, variants, func(t *testing.T, v variant) {
		for _, replicas := range []int{1, 2} {
			f := newFixture(t, v).withTopics()
			replica := func() *harness.Process {
				p := f.start("OUTBOXD_HTTP_ADDR=" + harness.FreeAddr(t))
				p.WaitCode(t, "/readyz", http.StatusOK)
				return p
			}
			var pods []*harness.Process
			for range replicas {
				pods = append(pods, replica())
			}
			pods[0].WaitActive(t)
			l := f.startLoad(300)
			f.waitRecords(50)
			for i, old := range pods {
				pods[i] = replica() // becomes ready without the lease, while the old replicas run
				old.Stop(t)
				f.waitRecords(50) // another replica continues
			}
			f.stopLoad(l)
			active := 0
			harness.Eventually(t, "exactly one replica is active", func() bool {
				active = 0
				for _, p := range pods {
					if n, _ := p.Metric("outboxd_active"); n == 1 {
						active++
					}
				}
				return active == 1
			})
			for _, p := range pods[1:] {
				p.Stop(t)
			}
			pods[0].WaitActive(t)
			f.finish(pods[0], "rolling update", 0)
		}
	})
}
