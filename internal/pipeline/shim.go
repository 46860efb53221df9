package pipeline

import "github.com/outboxd/outboxd/internal/deadletter/parking"

type (
	// OnReject is the former name of parking.Policy.
	OnReject = parking.Policy
	// DeadLetters is the former name of parking.Log.
	DeadLetters = parking.Log
	// Letter is the former name of parking.Letter.
	Letter = parking.Letter
)

// DeadLetter is the former name of parking.Park.
const DeadLetter = parking.Park
