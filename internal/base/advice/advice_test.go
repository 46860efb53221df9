package advice_test

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/advice"
	"github.com/outboxd/outboxd/internal/base/expect"
)

func TestPartsBecomeFoundAndFix(t *testing.T) {
	a := advice.Join(advice.Advice{Headline: "the slot is gone"},
		advice.Risk("Events may be lost."), advice.Do("Check %s.", "the URL"), advice.Detail("It was dropped."), advice.Risk("Nothing is lost."),
		advice.SQL("As the owner:", "GRANT a TO b", "SELECT 1; -- then wait"), advice.Run("Then run:", "outboxd recover", "outboxd verify"))
	expect.Equal(t, "found", a.Found(), "the slot is gone. It was dropped. Nothing is lost")
	expect.Equal(t, "fix", a.String(),
		"Check the URL. As the owner: GRANT a TO b; SELECT 1; -- then wait\nThen run `outboxd recover`; `outboxd verify`.")
	expect.Equal(t, "mapped", a.Map(strings.ToUpper).Commands()[2], "OUTBOXD RECOVER")
	expect.Equal(t, "original", a.Commands()[2], "outboxd recover")
}

func TestOfPrefersAChangedFix(t *testing.T) {
	a := advice.Run("", "outboxd recover")
	expect.Equal(t, "commands of the unchanged fix", len(advice.Of(&a, a.String()).Commands()), 1)
	expect.Equal(t, "changed fix", advice.Of(&a, "Call 100% of us.").String(), "Call 100% of us.")
	expect.Equal(t, "steps without a fix", len(advice.Of(nil, "").Steps), 0)
}
