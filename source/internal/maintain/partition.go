package maintain

import (
	"fmt"
	"time"

	"github.com/outboxd/outboxd/source"
)

// Values of source.Partition.Keep.
const (
	KeepNotRange  = "it is not a range partition on one time column or generated integer"
	KeepUnbounded = "it has no upper bound"
	KeepLast      = "it is the last partition"
	KeepOpen      = "it can still receive young rows"
)

// PartitionAge returns how long ago a partition's time range must have ended. The minimum allows for a transaction
// that inserts a row dated with its start time.
func PartitionAge(olderThan time.Duration) time.Duration { return max(olderThan, time.Minute) }

// TooLargeError reports that comparing a partition's rows would keep the application waiting. Once the partition has
// been emptied, it can be dropped.
func TooLargeError(partition string) error {
	return fmt.Errorf("partition %s is too large to compare under a lock: %w", partition, source.ErrPartitionChanged)
}
