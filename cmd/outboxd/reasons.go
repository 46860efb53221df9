package main

import (
	"cmp"

	"github.com/outboxd/outboxd/internal/accounting/purge"
	"github.com/outboxd/outboxd/internal/accounting/replay"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source/database"
)

// statusOfReason returns the status and the reason that a person reads for a reason in the JSON of purge or replay. Those
// commands count by reason alone, so where its rows may be excluded, missing or unknown, it says unknown.
func statusOfReason[R ~string](reason R) string {
	return cmp.Or(reasonStatuses[evidence.Reason(reason)], "unknown ("+string(reason)+")")
}

var reasonStatuses = map[evidence.Reason]string{
	evidence.ReasonPending:        "pending",
	evidence.ReasonParked:         "parked",
	evidence.ReasonSkipped:        "excluded (skipped)",
	evidence.ReasonLeftOut:        "excluded (left out)",
	evidence.ReasonMissing:        "missing",
	evidence.ReasonEarlier:        "delivered (earlier settings)",
	evidence.ReasonAltered:        "delivered (altered)",
	evidence.ReasonNeverRead:      "unknown (not read from the log)",
	database.DoubtFiltered:        "unknown (row filter)",
	evidence.Reason(purge.NoID):   "unknown (no id)",
	evidence.Reason(purge.Locked): "delivered (locked)",
	replay.BehindPending:          "delivered (behind a pending event)",
	replay.BehindParked:           "delivered (behind a parked event)",
}
