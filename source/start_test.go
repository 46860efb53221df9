package source

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
)

// The clock of synctest begins at midnight on 2000-01-01 in UTC.

func TestChoiceEndsWithItsLastDayInUTC(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		printed := StartNow.Dated()
		expect.Equal(t, "the printed setting", printed, "now:2000-01-03")
		time.Sleep(72*time.Hour - time.Second)
		expect.Equal(t, "in its last second", printed.Mode(), StartNow)
		time.Sleep(time.Second)
		expect.Equal(t, "on the next day", printed.Mode(), StartResume)
		expect.Equal(t, "without a last day", StartNow.Mode(), StartNow)
	})
}

func TestOnlyAnInterruptedSnapshotOutlastsItsLastDay(t *testing.T) {
	expect.Equal(t, "an interrupted snapshot", Start("snapshot:2020-01-01").FirstMode(true), StartSnapshot)
	expect.Equal(t, "a new snapshot", Start("snapshot:2020-01-01").FirstMode(false), StartResume)
	expect.Equal(t, "an interrupted now", Start("now:2020-01-01").FirstMode(true), StartResume)
}

func TestParse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const needsDate = "needs a date as its last day, as in now:2000-01-03"
		for text, want := range map[string]string{
			"Resume":                   "resume",
			"SNAPSHOT:2028-02-29":      "snapshot:2028-02-29",
			"now:1999-01-01":           "now:1999-01-01",
			"later":                    "is not a valid choice",
			"2027-01-07":               "is not a valid choice",
			"resume:2027-01-07":        "has a last day, which only now and snapshot can have",
			"now:":                     needsDate,
			"now:YYYY-MM-DD":           needsDate,
			"now:2027-1-7":             needsDate,
			"now:2027-02-29":           needsDate,
			"now:07.01.2027":           needsDate,
			"now:2027-01-07T12:00:00Z": needsDate,
		} {
			setting, err := ParseStart(text)
			got := string(setting)
			if err != nil {
				got = err.Error()
			}
			expect.Equal(t, text, got, want)
		}
	})
}
