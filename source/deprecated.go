package source

// Judge is the former name of PositionValidator.
//
// Deprecated: Use PositionValidator.
type Judge = PositionValidator

// Pulse is the former name of LastReceivedReporter.
//
// Deprecated: Use LastReceivedReporter.
type Pulse = LastReceivedReporter

// Meter is the former name of ByteCounter.
//
// Deprecated: Use ByteCounter.
type Meter = ByteCounter

// Retainer is the former name of RetentionReporter.
//
// Deprecated: Use RetentionReporter.
type Retainer = RetentionReporter

// Keeper is the former name of RetentionQuerier.
//
// Deprecated: Use RetentionQuerier.
type Keeper = RetentionQuerier

// Passable is the former name of SkippableError.
//
// Deprecated: Use SkippableError.
type Passable = SkippableError

// ErrTurn is the former name of ErrReopen.
//
// Deprecated: Use ErrReopen.
var ErrTurn = ErrReopen
