// Package production runs outboxd as docs/operate/production.md sets it up, for long enough to see what a user would:
// sessions expire, rows come of age, the release is replaced, and things fail. It also holds what outboxd costs
// the servers to a budget. See docs/development/platforms.md.
package production

import (
	"fmt"
	"os"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// superuserPassword is for the test's own sessions. With its default settings, Postgres asks every role for one.
const superuserPassword = "superuser-pw"

func TestMain(m *testing.M) {
	if err := enterNamespace(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	_ = os.Setenv("PGPASSWORD", superuserPassword) // a valid name and value
	harness.Main(m)
}
