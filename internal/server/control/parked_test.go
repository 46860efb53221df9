package control

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/pipeline"
)

func TestReportListsOldestParkedEntriesAndHidesKeys(t *testing.T) {
	t.Parallel()
	now := time.Now()
	var s pipeline.Status
	for i := range 30 {
		key := fmt.Appendf(nil, "secret-%02d", i)
		s.Parked = append(s.Parked, checkpoint.Parked{ID: checkpoint.ParkedID("orders", key, false, ""), Topic: "orders", Key: key, Events: 2, Reason: "too_large", Detail: "d", Since: now.Add(-time.Duration(i) * time.Minute)})
		s.ParkedEvents += 2
	}
	s.Parked[29] = checkpoint.Parked{ID: "orders", Topic: "orders", Whole: true, Events: 2, Since: now.Add(-29 * time.Minute)}
	r := report("n", "v", s, nil, false, now)
	if r.ParkedAggregates != 30 || r.ParkedEvents != 60 || len(r.Parked) != maxShownEntries || r.Parked[0].ID != "orders" || r.Parked[1].ID != "orders/secret-28" || r.Parked[1].Reason != "too_large" || r.Parked[1].Events != 2 {
		t.Errorf("%+v", r)
	}
	if s.Parked[0].ID != "orders/secret-00" {
		t.Error("report sorted the status's slice, which the checkpoint shares")
	}
	hidden, err := json.Marshal(report("n", "v", s, nil, true, now).Parked)
	if err != nil || strings.Contains(string(hidden), "secret") || !strings.Contains(string(hidden), `"id":"orders"`) {
		t.Errorf("%s, %v", hidden, err)
	}
}
