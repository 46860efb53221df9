package snapshot

import "go.uber.org/zap"

// WarnOfGuess reports that `outboxd dev` publishes a table's rows although their commit order is unknown.
func WarnOfGuess(log *zap.Logger, table string) {
	log.Warn("the commit order of the existing rows is unknown, so they may be published in another order; new rows are not affected",
		zap.String("table", table))
}
