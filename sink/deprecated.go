package sink

// Judge is the former name of Validator.
//
// Deprecated: Use Validator.
type Judge = Validator

// Waiter is the former name of BlockerReporter.
//
// Deprecated: Use BlockerReporter.
type Waiter = BlockerReporter

// Elder is the former name of OldestInFlightReporter.
//
// Deprecated: Use OldestInFlightReporter.
type Elder = OldestInFlightReporter

// Finder is the former name of TopicChecker.
//
// Deprecated: Use TopicChecker.
type Finder = TopicChecker
