package ledger

import "time"

// This file has what only older releases have stored. The other differences need no code:
//
//   - Release 0.1.0 has no ledger, so none of its tables is Recorded.
//   - The releases up to 0.5.0 record no Settings, which are then not Known.
//   - Release 0.6.0 records Period.Until only if the period's rows are unbounded.

// legacyTable is what a Table must remember in order to be saved as it was loaded.
type legacyTable struct {
	// alteredWithoutTime means that release 0.5.0 has saved the altered rows. It also listed rows whose records it did
	// not find, and gave them a bound that is 15 hours ahead. All count as altered, so they are kept. The mark is saved
	// again, so that opening such a ledger does not change it.
	alteredWithoutTime bool
}

// noteAltered takes the stored exclusion that has the table's altered rows.
func (t *legacyTable) noteAltered(e Exclusion) { t.alteredWithoutTime = e.At.IsZero() }

// alteredAt returns the time of that exclusion.
func (t *legacyTable) alteredAt() time.Time {
	if t.alteredWithoutTime {
		return time.Time{}
	}
	return time.Unix(0, 0).UTC()
}
