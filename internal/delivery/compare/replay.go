package compare

// ReplayHeader marks a record that `outboxd replay` published. Its value is the replay's start time in RFC 3339.
const ReplayHeader = "outboxd-replay"
