package command

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// movingStore returns each of its positions once, and the last one for good. "open" is in an open transaction.
type movingStore struct {
	checkpoint.Store
	positions []source.Position
}

func (s *movingStore) Load(context.Context) (checkpoint.Checkpoint, error) {
	next := s.positions[0]
	if len(s.positions) > 1 {
		s.positions = s.positions[1:]
	}
	if next == "open" {
		return checkpoint.Checkpoint{}, checkpoint.ErrOpen
	}
	return checkpoint.Checkpoint{Position: next}, nil
}

// verdicts has the error code of each position that is not valid.
type verdicts map[source.Position]string

type validator struct {
	database.Positions
	verdicts verdicts
}

func (v validator) ValidatePosition(_ context.Context, from source.Position) error {
	if code := v.verdicts[from]; code != "" {
		return fault.Position(code, "", nil, "%s", from)
	}
	return nil
}

func TestRunningInstanceExcusesOnlyTheLogThatItHasPassed(t *testing.T) {
	const lost, incomplete = fault.CodePositionLost, fault.CodePublicationLost
	for name, c := range map[string]struct {
		later    []source.Position // in the store after "1" was loaded
		verdicts verdicts
		want     string
	}{
		"stopped at a lost position":   {[]source.Position{"1"}, verdicts{"1": lost}, lost},
		"moved on":                     {[]source.Position{"2"}, verdicts{"1": lost}, ""},
		"moved on in a transaction":    {[]source.Position{"open", "2"}, verdicts{"1": lost}, ""},
		"keeps moving":                 {[]source.Position{"2", "3"}, verdicts{"1": lost, "2": lost}, ""},
		"moved, and then lost the log": {[]source.Position{"2"}, verdicts{"1": lost, "2": lost}, lost},
		"moved past a fault":           {[]source.Position{"2"}, verdicts{"1": incomplete}, ""},
		"moves without a tenant":       {[]source.Position{"2", "3"}, verdicts{"1": incomplete, "2": incomplete}, incomplete},
		"saves for another server":     {[]source.Position{"open"}, verdicts{"1": fault.CodeForeign}, fault.CodeForeign},
		"is still saving":              {[]source.Position{"open"}, verdicts{"1": lost}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				err := ValidatePosition(t.Context(), &movingStore{positions: c.later}, validator{verdicts: c.verdicts}, "1")
				if c.want == "" && err != nil || c.want != "" && !fault.Is(err, c.want) {
					t.Errorf("got %v, want the code %q", err, c.want)
				}
			})
		})
	}
}
