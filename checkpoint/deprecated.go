package checkpoint

// MostSkipped is the former name of MaxSkipped.
//
// Deprecated: Use MaxSkipped.
const MostSkipped = MaxSkipped

// LongestParkedID is the former name of MaxParkedIDBytes.
//
// Deprecated: Use MaxParkedIDBytes.
const LongestParkedID = MaxParkedIDBytes

// Misfit is the former name of ChecksumError.
//
// Deprecated: Use ChecksumError.
func Misfit(data []byte, known any) error { return ChecksumError(data, known) }
