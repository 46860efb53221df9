package doccheck

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/base/expect"
)

var forUsers = regexp.MustCompile(`^(README\.md$|docs/|deploy/|examples/)`)

var purgeAge = regexp.MustCompile("(?:OUTBOXD_PURGE_AFTER(?:=|: \"?|`\\]\\([^)]*\\) \\| `)|--older-than )([0-9]+[a-z]+)")

// The event topics that setup creates have the brokers' retention. The manual demands two days more for records than for
// rows, so an age that a reader copies must leave those.
func TestPurgeAgesSuitKafkasDefaultRetention(t *testing.T) {
	t.Parallel()
	const retention, margin = 7 * 24 * time.Hour, 2 * 24 * time.Hour
	found := map[string]int{}
	for _, name := range repositoryFiles(t) {
		if !forUsers.MatchString(name) || strings.HasPrefix(name, "docs/development/") {
			continue
		}
		for _, match := range purgeAge.FindAllStringSubmatch(readFile(t, name), -1) {
			found[name]++
			if age, err := cmdline.ParseDuration(match[1]); err != nil || age > retention-margin {
				t.Errorf("%s has %q, which is not two days below Kafka's default retention of seven", name, match[0])
			}
		}
	}
	expect.AtLeast(t, "ages on the production page", found["docs/operate/production.md"], 1)
}
