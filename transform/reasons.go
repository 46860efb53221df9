package transform

// Reasons for rejecting a row, reported in sink.Refusal.Reason. The values are stable.
const (
	ReasonNullKey       = "null_key"       // no aggregate id (NULL, or no such member of the payload), or no event id where that is the key
	ReasonNullPayload   = "null_payload"   // payload is NULL
	ReasonUnroutable    = "unroutable"     // a column of the topic template is NULL or empty
	ReasonAbsentValue   = "absent_value"   // a required column is missing from the log
	ReasonMissingColumn = "missing_column" // the table no longer matches the mapping
	ReasonShapeMismatch = "shape_mismatch" // the row and its table have different column counts
	ReasonBadTimestamp  = "bad_timestamp"  // the timestamp column is not a valid time
	ReasonBadPartition  = "bad_partition"  // the partition column is not a valid partition number
	ReasonBadHeaders    = "bad_headers"    // the headers column is not a JSON object
	ReasonBadValue      = "bad_value"      // a field cannot be decoded, or the format cannot represent a value
)
