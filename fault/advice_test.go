package fault_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
)

func TestPartsBecomeFoundAndFix(t *testing.T) {
	a := fault.Join(fault.Advice{Found: "the slot is gone"},
		fault.Risk("Events may be lost."), fault.Do("Check %s.", "the URL"), fault.Detail("It was dropped."), fault.Risk("Nothing is lost."),
		fault.SQL("As the owner:", "GRANT a TO b", "SELECT 1; -- then wait"), fault.Run("Then run:", "outboxd recover", "outboxd verify"))
	expect.Equal(t, "found", a.Summary(), "the slot is gone. It was dropped. Nothing is lost")
	expect.Equal(t, "fix", a.String(),
		"Check the URL. As the owner: GRANT a TO b; SELECT 1; -- then wait\nThen run `outboxd recover`; `outboxd verify`.")
	expect.Equal(t, "mapped", a.Map(strings.ToUpper).Commands()[2], "OUTBOXD RECOVER")
	expect.Equal(t, "original", a.Commands()[2], "outboxd recover")
}

// Programs that embed outboxd print the fix.
func TestFixPrintsAsText(t *testing.T) {
	expect.Equal(t, "plain fix", fmt.Sprint(fault.Config(fault.CodeConfig, "Call 100% of us.", nil, "wrong").Fix), "Call 100% of us.")
	expect.Equal(t, "no fix", fmt.Sprint(fault.Config(fault.CodeConfig, "", nil, "wrong").Fix), "")
	f := fault.New(fault.CodePositionLost, fault.ExitPosition, nil, "lost", fault.Run("", "outboxd recover"))
	expect.Equal(t, "command", fmt.Sprintf("fix: %s", f.Fix), "fix: Run `outboxd recover`.")
}
