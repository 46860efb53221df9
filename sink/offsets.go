package sink

// OffsetReporter is an optional interface of a Sink.
type OffsetReporter interface {
	// ReportOffsets makes the sink tell ends about the events that it publishes from now on.
	ReportOffsets(ends Ends)
}

// Ends follows the offsets at which Kafka acknowledges events. Its methods may be called from any goroutine, and must
// neither block nor call the sink.
type Ends interface {
	// End returns the offset after the last event that a partition has acknowledged, or 0 if that is unknown.
	End(topic string, partition int32) int64
	// Acknowledged is called for each record batch, before its events count as delivered.
	Acknowledged(Acknowledgement)
}

// An Acknowledgement says that a partition has appended a batch at the offsets from From to just before To.
type Acknowledgement struct {
	Topic     string
	Partition int32
	From, To  int64
	// EndBefore is what End returned before the batch was first sent. A broker answers a resent batch with its original
	// offset, so a later end, such as one that another instance has saved since, says nothing about the batch.
	EndBefore int64
}

// A Shortfall is a topic that no longer reaches offsets which it has acknowledged.
type Shortfall struct {
	Topic string
	// Watermarks has the high watermark of each partition that is below its end. It is 0 if the partition is gone.
	Watermarks map[int32]int64
	Deleted    bool // the topic does not exist
}
