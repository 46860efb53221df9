package pipeline

import "github.com/outboxd/outboxd/internal/deadletter/parking"

// Former names of what is now in package parking.
type (
	OnReject    = parking.Policy
	DeadLetters = parking.Log
	Letter      = parking.Letter
)

// Former names of the policies.
const (
	Stop       = parking.Stop
	DeadLetter = parking.Park
	Skip       = parking.Skip
)
