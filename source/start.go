package source

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/fault"
)

// Start selects where a connector without a checkpoint begins. The choice of now or snapshot can have a last day, as in
// now:2027-01-07.
//
// A choice is made for the rows that exist at that moment. If it still held months later, it would also pass over the
// rows of an added table, or those that follow a lost checkpoint. After its last day it therefore means resume, and can
// stay in the settings. The day ends in UTC, so that all instances agree.
//
// A process outlives the day, so a setting is kept as it was written, and Mode is called when it is needed.
type Start string

// The modes of OUTBOXD_START. database.First has one without a last day.
const (
	StartAuto   Start = "auto"   // as StartNow if the tables are empty; otherwise the operator must choose
	StartNow    Start = "now"    // start at the end of the log; existing rows are not published
	StartResume Start = "resume" // require a checkpoint
	// StartSnapshot publishes the existing rows and then follows the log without a gap. The first position contains a
	// cursor, and a stream opened on it yields the existing rows first. A source without snapshots returns an error.
	StartSnapshot Start = "snapshot"
)

// spareDays is how many days after today a printed setting lasts, to leave time for a deploy.
const spareDays = 2

var startModes = []Start{StartAuto, StartNow, StartSnapshot, StartResume}

// ParseStart returns the setting that text spells, in any case. Its error completes a sentence about the text.
func ParseStart(text string) (Start, error) {
	setting := Start(strings.ToLower(text))
	mode, day, dated := setting.split()
	switch {
	case !slices.Contains(startModes, mode):
		return "", errors.New("is not a valid choice")
	case !dated:
		return setting, nil
	case mode != StartNow && mode != StartSnapshot:
		return "", errors.New("has a last day, which only now and snapshot can have")
	}
	if _, err := time.Parse(time.DateOnly, day); err != nil {
		return "", fmt.Errorf("needs a date as its last day, as in %s", mode.Dated())
	}
	return setting, nil
}

func (s Start) split() (mode Start, day string, dated bool) {
	word, day, dated := strings.Cut(string(s), ":")
	return Start(word), day, dated
}

// IsDated reports whether a setting has a last day, which may have passed.
func (s Start) IsDated() bool {
	_, _, dated := s.split()
	return dated
}

// Mode returns what a setting means at this moment.
func (s Start) Mode() Start {
	mode, day, dated := s.split()
	if dated && day < time.Now().UTC().Format(time.DateOnly) { // such dates sort as text
		return StartResume
	}
	return mode
}

// FirstMode is Mode for a first start. intended is as in database.First.
//
// A snapshot that was interrupted before it had a position goes on after its last day. Otherwise the connector would
// resume from the slot that the attempt has created, and pass over the existing rows.
func (s Start) FirstMode(intended bool) Start {
	if mode, _, _ := s.split(); mode == StartSnapshot && intended {
		return mode
	}
	return s.Mode()
}

// Dated returns the setting that a message recommends for source.StartNow or source.StartSnapshot.
func (s Start) Dated() Start {
	return s + ":" + Start(time.Now().UTC().AddDate(0, 0, spareDays).Format(time.DateOnly))
}

// AskForStart returns the step that has an operator choose what becomes of the existing rows. lead begins its sentence,
// as in "Otherwise set".
func AskForStart(lead string) fault.Advice {
	return fault.Do("%s OUTBOXD_START=%s to publish the existing rows first, or OUTBOXD_START=%s to skip them. The choice ends with that day, so it can stay set.",
		lead, StartSnapshot.Dated(), StartNow.Dated())
}

// WhyResume returns a clause that says why a setting requires a checkpoint.
func (s Start) WhyResume() string {
	if s.IsDated() {
		return fmt.Sprintf("OUTBOXD_START=%s has expired and means resume", s)
	}
	return "OUTBOXD_START is resume"
}
