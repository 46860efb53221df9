package production

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/support/harness"
)

// section is an operator who works through the code blocks of one section of the page on an ordinary year.
type section struct {
	*drill
	blocks []harness.Block // those that are left
}

// follow runs an operation while the application writes. The operation must use every block of its section.
func (d *drill) follow(heading string, operation func(*section)) {
	d.t.Helper()
	d.t.Log("## " + heading)
	s := &section{drill: d, blocks: harness.ReadPage(d.t, "operate/year.md").Section(heading)}
	d.commands = 0
	d.app.startWriting()
	d.app.awaitWritten(eventsPerSecond)
	operation(s)
	expect.Equal(d.t, "blocks that were not used", len(s.blocks), 0)
	d.expectOver()
}

// take returns the next block, for this site's Kafka.
func (s *section) take(language string) string {
	s.t.Helper()
	if len(s.blocks) == 0 || s.blocks[0].Language != language {
		s.t.Fatalf("the page has no %s block here, but %v", language, s.blocks)
	}
	block := s.blocks[0]
	s.blocks = s.blocks[1:]
	return strings.ReplaceAll(strings.TrimSpace(block.Text), "kafka:9092", harness.Brokers(s.t)[0])
}

// run enters the next commands. It compares their output with the page's, and returns it.
func (s *section) run(exit int) (output string) {
	s.t.Helper()
	for line := range strings.Lines(strings.ReplaceAll(s.take("sh"), "\\\n", "")) {
		if strings.HasPrefix(line, "kafka-") {
			s.t.Logf("$ %s", line)
			output += harness.RunKafkaCommand(s.t, line)
		} else {
			output += s.enter(exit, line)
		}
	}
	return s.shown(output)
}

// same returns a printed command, which must be the page's next.
func (s *section) same(command string) string {
	s.t.Helper()
	if want := s.take("sh"); normalize(command) != normalize(want) {
		s.t.Fatalf("the printed command is %q, but the page has %q", command, want)
	}
	return command
}

// runAdvised is run for a command that an earlier output must have printed first.
func (s *section) runAdvised(exit int, earlier string) string {
	s.t.Helper()
	return s.shown(s.enter(exit, s.same(s.printed(earlier, ""))))
}

// shown compares an output with the next block, if that is text. The page's outputs are from Postgres, so MySQL only
// has to begin with the same word.
func (s *section) shown(output string) string {
	s.t.Helper()
	if len(s.blocks) == 0 || s.blocks[0].Language != "text" {
		return output
	}
	want := s.take("text")
	if !s.isPostgres() {
		want = strings.Fields(strings.TrimPrefix(want, "…"))[0]
	}
	if missing := lacks(output, want); missing != "" {
		s.t.Errorf("the output lacks the page's %q:\n%s", missing, output)
	}
	return output
}

// lacks returns the first part of a page's text that an output does not have. An ellipsis separates the parts.
func lacks(output, page string) string {
	rest := normalize(output)
	for part := range strings.SplitSeq(page, "…") {
		var found bool
		if _, rest, found = strings.Cut(rest, normalize(part)); !found {
			return part
		}
	}
	return ""
}

// varying matches a word that has a digit, such as a count, a time, an address or a position.
var varying = regexp.MustCompile(`[\w.:/+-]*\d[\w.:,/+-]*`)

var optionalFlags = strings.NewReplacer(envFile, "", " --yes", "")

// normalize removes what differs between two runs: numbers, the lines' ends, and the flags that the page leaves to its reader.
func normalize(text string) string {
	words := strings.Fields(varying.ReplaceAllString(optionalFlags.Replace(text), "N"))
	return strings.Join(slices.Compact(words), " ")
}

func TestPageIsComparedApartFromNumbers(t *testing.T) {
	t.Parallel()
	const output = "Recovered: published 10,250 events\nto outbox.event.order.\nNothing is lost.\nRun:\n  outboxd verify" + envFile + " --wait"
	expect.Equal(t, "an excerpt", lacks(output, "Recovered: published 32 events to outbox.event.order.\n…\n  outboxd verify --wait"), "")
	expect.Equal(t, "another word", lacks(output, "Recovered: published 32 rows"), "Recovered: published 32 rows")
	expect.Equal(t, "another order", lacks(output, "Nothing is lost.…Recovered"), "Recovered")
}
