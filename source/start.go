package source

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/fault"
)

// spareDays is how many days after today a printed setting lasts, to leave time for a deploy.
const spareDays = 2

var modes = []Start{StartAuto, StartNow, StartSnapshot, StartResume}

// ParseStart returns the setting that text spells, in any case. Its error completes a sentence about the text.
func ParseStart(text string) (Start, error) {
	setting := Start(strings.ToLower(text))
	mode, day, dated := split(setting)
	switch {
	case !slices.Contains(modes, mode):
		return "", errors.New("is not a valid choice")
	case !dated:
		return setting, nil
	case mode != StartNow && mode != StartSnapshot:
		return "", errors.New("has a last day, which only now and snapshot can have")
	}
	if _, err := time.Parse(time.DateOnly, day); err != nil {
		return "", fmt.Errorf("needs a date as its last day, as in %s", Dated(mode))
	}
	return setting, nil
}

func split(setting Start) (mode Start, day string, dated bool) {
	word, day, dated := strings.Cut(string(setting), ":")
	return Start(word), day, dated
}

// IsDated reports whether a setting has a last day, which may have passed.
func IsDated(setting Start) bool {
	_, _, dated := split(setting)
	return dated
}

// Mode returns what a setting means at this moment.
func Mode(setting Start) Start {
	mode, day, dated := split(setting)
	if dated && day < time.Now().UTC().Format(time.DateOnly) { // such dates sort as text
		return StartResume
	}
	return mode
}

// FirstMode is Mode for a first start. intended is as in database.First.
//
// A snapshot that was interrupted before it had a position goes on after its last day. Otherwise the connector would
// resume from the slot that the attempt has created, and pass over the existing rows.
func FirstMode(setting Start, intended bool) Start {
	if mode, _, _ := split(setting); mode == StartSnapshot && intended {
		return mode
	}
	return Mode(setting)
}

// Dated returns the setting that a message recommends for source.StartNow or source.StartSnapshot.
func Dated(mode Start) Start {
	return mode + ":" + Start(time.Now().UTC().AddDate(0, 0, spareDays).Format(time.DateOnly))
}

// Ask returns the step that has an operator choose what becomes of the existing rows. lead begins its sentence, as in
// "Otherwise set".
func Ask(lead string) fault.Advice {
	return fault.Do("%s OUTBOXD_START=%s to publish the existing rows first, or OUTBOXD_START=%s to skip them. The choice ends with that day, so it can stay set.",
		lead, Dated(StartSnapshot), Dated(StartNow))
}

// WhyResume returns a clause that says why a setting requires a checkpoint.
func WhyResume(setting Start) string {
	if IsDated(setting) {
		return fmt.Sprintf("OUTBOXD_START=%s has expired and means resume", setting)
	}
	return "OUTBOXD_START is resume"
}
