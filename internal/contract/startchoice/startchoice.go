// Package startchoice interprets OUTBOXD_START, whose choice of now or snapshot can have a last day: now:2027-01-07.
//
// A choice is made for the rows that exist at that moment. If it still held months later, it would also pass over the
// rows of an added table, or those that follow a lost checkpoint. After its last day it therefore means resume, and can
// stay in the settings. The day ends in UTC, so that all instances agree.
//
// A process outlives the day, so a setting is kept as it was written, and [Mode] is called when it is needed.
package startchoice

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
)

// spareDays is how many days after today a printed setting lasts, to leave time for a deploy.
const spareDays = 2

var modes = []source.Start{source.StartAuto, source.StartNow, source.StartSnapshot, source.StartResume}

// Parse returns the setting that text spells, in any case. Its error completes a sentence about the text.
func Parse(text string) (source.Start, error) {
	setting := source.Start(strings.ToLower(text))
	mode, day, dated := split(setting)
	switch {
	case !slices.Contains(modes, mode):
		return "", errors.New("is not a valid choice")
	case !dated:
		return setting, nil
	case mode != source.StartNow && mode != source.StartSnapshot:
		return "", errors.New("has a last day, which only now and snapshot can have")
	}
	if _, err := time.Parse(time.DateOnly, day); err != nil {
		return "", fmt.Errorf("needs a date as its last day, as in %s", Dated(mode))
	}
	return setting, nil
}

func split(setting source.Start) (mode source.Start, day string, dated bool) {
	word, day, dated := strings.Cut(string(setting), ":")
	return source.Start(word), day, dated
}

// IsDated reports whether a setting has a last day, which may have passed.
func IsDated(setting source.Start) bool {
	_, _, dated := split(setting)
	return dated
}

// Mode returns what a setting means at this moment.
func Mode(setting source.Start) source.Start {
	mode, day, dated := split(setting)
	if dated && day < time.Now().UTC().Format(time.DateOnly) { // such dates sort as text
		return source.StartResume
	}
	return mode
}

// FirstMode is Mode for a first start. intended is as in source.First.
//
// A snapshot that was interrupted before it had a position goes on after its last day. Otherwise the connector would
// resume from the slot that the attempt has created, and pass over the existing rows.
func FirstMode(setting source.Start, intended bool) source.Start {
	if mode, _, _ := split(setting); mode == source.StartSnapshot && intended {
		return mode
	}
	return Mode(setting)
}

// Dated returns the setting that a message recommends for source.StartNow or source.StartSnapshot.
func Dated(mode source.Start) source.Start {
	return mode + ":" + source.Start(time.Now().UTC().AddDate(0, 0, spareDays).Format(time.DateOnly))
}

// Ask returns the step that has an operator choose what becomes of the existing rows. lead begins its sentence, as in
// "Otherwise set".
func Ask(lead string) fault.Advice {
	return fault.Do("%s OUTBOXD_START=%s to publish the existing rows first, or OUTBOXD_START=%s to skip them. The choice ends with that day, so it can stay set.",
		lead, Dated(source.StartSnapshot), Dated(source.StartNow))
}

// WhyResume returns a clause that says why a setting requires a checkpoint.
func WhyResume(setting source.Start) string {
	if IsDated(setting) {
		return fmt.Sprintf("OUTBOXD_START=%s has expired and means resume", setting)
	}
	return "OUTBOXD_START is resume"
}
