package harness

import (
	"cmp"
	"regexp"
	"strings"
	"sync"
)

// A false break pages someone, so every test is also a test against that. It fails if one of its processes reports that
// a topic has lost records, unless AllowLoss was called for that topic before.

// BreakMessage begins the error that an instance logs when a batch is acknowledged below its partition's end.
const BreakMessage = "the topic's offsets have gone back, so it has lost records"

// breakText matches what the commands and purging say about a break, also in JSON and across lines.
var breakText = regexp.MustCompile(`topic\s+\\*"([^"\\]+)\\*"\s+lost\s+(?:before|records)`)

// lossyTopics has the names of the topics that may break. They are unique, so it is not divided by test.
var lossyTopics sync.Map

// AllowLoss declares that the test is about to make the topics lose acknowledged records. DeleteTopic calls it.
func AllowLoss(topics ...string) {
	for _, topic := range topics {
		lossyTopics.Store(topic, true)
	}
}

// FalseBreak returns the process's first report of a break that no loss explains, or "". The test fails with that at its
// end, so only a test that wants to stop sooner has to ask.
func (p *Process) FalseBreak() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.falseBreak
}

// noteBreaks examines a line of the log, or the standard output.
func (p *Process) noteBreaks(line Line) {
	var topics []string
	if topic, _ := line.Fields["topic"].(string); strings.HasPrefix(line.Msg, BreakMessage) {
		topics = append(topics, topic)
	}
	if strings.Contains(line.Text, "lost") { // most lines do not need the slower search
		for _, match := range breakText.FindAllStringSubmatch(line.Text, -1) {
			topics = append(topics, match[1])
		}
	}
	for _, topic := range topics {
		if _, isAllowed := lossyTopics.Load(topic); !isAllowed {
			p.mu.Lock()
			p.falseBreak = cmp.Or(p.falseBreak, line.Text)
			p.mu.Unlock()
		}
	}
}
