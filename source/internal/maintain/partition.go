package maintain

import "time"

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
