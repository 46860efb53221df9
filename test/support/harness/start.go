package harness

// Values of OUTBOXD_START with a last day, which mean the same whenever a test runs.
const (
	LastDay         = "9999-12-31"
	DatedNow        = "now:" + LastDay
	DatedSnapshot   = "snapshot:" + LastDay
	ExpiredNow      = "now:2020-01-01"
	ExpiredSnapshot = "snapshot:2020-01-01"
)

// PrintedStart returns a regular expression for the dated choice of a mode in a message.
func PrintedStart(mode string) string { return `OUTBOXD_START=` + mode + `:\d{4}-\d\d-\d\d` }
