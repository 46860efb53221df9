package capability

import "context"

// LeaseLabels lets a standby learn which of its settings the active instance shares. A label is a text that describes
// some settings. While an instance holds the lease, the same session holds a lock on a hash of each of its labels.
// Nothing is stored, and any user of the database can test for a label.
type LeaseLabels interface {
	// Set gives the labels to each lease that the source acquires afterwards.
	Set(labels []string)
	// Held returns those of labels that the current holder of the lease has. It needs no lease.
	Held(ctx context.Context, labels []string) ([]string, error)
}
