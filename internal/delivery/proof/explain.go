package proof

// Explain says why a row is Excluded, Missing or Unknown, unless the status says it all.
func (v Verdict) Explain() string { return explanations[cause{v.Status, v.Reason}] }

type cause struct {
	status Status
	reason Reason
}

var explanations = map[cause]string{
	{Excluded, ReasonLeftOut}:    "left out at the first start, or older than a change of the row filter or row id",
	{Excluded, ReasonGap}:        "given up in a recovery",
	{Excluded, ReasonUnverified}: "left out by a recovery",
	{Missing, ReasonGap}:         "it is in a part of the log that was passed over, or never entered the log",
	{Missing, ReasonVanished}:    "it was published, but not to this topic, or the topic has lost it",
	{Missing, ReasonUnverified}:  "it is older than the ledger, so it may have been left out on purpose",
	{Missing, ReasonUnread}:      "the connector has not read it",
	{Unknown, ReasonParked}:      "delivered or parked: the dead-letter topic does not identify it",
	{Unknown, ReasonSkipped}:     "skipped or lost: its id may have been used again",
	{Unknown, ReasonLeftOut}:     "left out or lost: it may be newer than the rows that were left out",
	{Unknown, ReasonGap}:         "expired or lost: a part of the log was passed over",
	{Unknown, ReasonUnverified}:  "expired or lost: it is older than the ledger",
	{Unknown, ReasonUnread}:      "expired or lost: some rows of its age never entered the log",
	{Unknown, ReasonNoPosition}:  "delivered, pending or lost: there is no usable position",
}
