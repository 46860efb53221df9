package main

import (
	"fmt"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/base/require"
)

func TestTopicsMatchTheReference(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../docs/reference/errors.md")
	require.NoError(t, "read the page", err)
	want := renderTopics(string(page))
	if *update {
		require.NoError(t, "update", os.WriteFile("help_topics.txt", []byte(want), 0o644))
	} else if topicsText != want {
		t.Error("help_topics.txt is stale; run make docs")
	}
}

// reasonRow matches a row of the table of rejection reasons.
var reasonRow = regexp.MustCompile("(?m)^\\| (`[a-z_`, ]+`) \\| (.*) \\|$")

// renderTopics returns the contents of help_topics.txt: a topic for each heading of the third level, and one for each
// rejection reason.
func renderTopics(page string) string {
	var b strings.Builder
	b.WriteString("Generated from docs/reference/errors.md. To update: make docs\n")
	add := func(name, group, markdown string) {
		fmt.Fprintf(&b, "%s%s\n%s: %[2]s\n\n%[4]s", topicMarker, name, group, plainText(markdown))
	}
	for _, chapter := range strings.Split(page, "\n## ")[1:] {
		group, _, _ := strings.Cut(chapter, "\n")
		for _, section := range strings.Split(chapter, "\n### ")[1:] {
			name, body, _ := strings.Cut(section, "\n")
			add(name, group, body)

			_, reasons, _ := strings.Cut(body, "#### Rejection reasons")
			for _, row := range reasonRow.FindAllStringSubmatch(reasons, -1) {
				for reason := range strings.SplitSeq(row[1], ", ") {
					add(strings.Trim(reason, "`"), "Rejection reasons",
						row[2]+"\n\n`outboxd help "+name+"` says how to get past a rejected event.")
				}
			}
		}
	}
	return b.String()
}

var (
	markdownLink = regexp.MustCompile(`\[([^]]+)]\(([^)]+)\)`)
	// codeSpan matches what is in backticks, and has a group for it if it is one word.
	codeSpan = regexp.MustCompile("`([^` ]+)`|`[^`]+`")
)

// plainText converts the Markdown that the page uses. A link to another page becomes a numbered URL at the end.
func plainText(markdown string) string {
	var urls string
	markdown = markdownLink.ReplaceAllStringFunc(markdown, func(link string) string {
		match := markdownLink.FindStringSubmatch(link)
		text, target := match[1], match[2]
		if topic, onThisPage := strings.CutPrefix(target, "#"); onThisPage {
			if strings.Contains(text, topic) {
				return text
			}
			return text + " (" + topic + ")"
		}
		number := fmt.Sprintf("[%d]", strings.Count(urls, "\n")+1)
		urls += number + " " + cmdline.Manual(path.Join("reference", target)) + "\n"
		return text + " " + number
	})

	var blocks []string
	for block := range strings.SplitSeq(strings.TrimSpace(markdown), "\n\n") {
		blocks = append(blocks, plainBlock(strings.Split(block, "\n")))
	}
	if urls != "" {
		blocks = append(blocks, urls)
	}
	return strings.Join(blocks, "\n")
}

func plainBlock(lines []string) (text string) {
	switch first := lines[0]; {
	case strings.HasPrefix(first, "```"):
		return "  " + strings.Join(lines[1:len(lines)-1], "\n  ") + "\n"
	case strings.HasPrefix(first, "#"):
		return strings.TrimLeft(first, "# ") + ":\n"
	case strings.HasPrefix(first, "|"):
		for _, row := range lines[2:] { // after the header and its rule
			text += wrapped("- ", strings.Replace(strings.Trim(row, "| "), " | ", ": ", 1))
		}
	case strings.HasPrefix(first, "- "):
		for _, item := range lines {
			text += wrapped("- ", strings.TrimPrefix(item, "- "))
		}
	default:
		text = wrapped("", strings.Join(lines, " "))
	}
	return text
}

// wrapped returns a paragraph after a bullet, which may be empty. A name that cannot be taken for a word
// loses its backticks.
func wrapped(bullet, paragraph string) string {
	const glue = "\x00" // keeps a command on one line
	paragraph = codeSpan.ReplaceAllStringFunc(strings.ReplaceAll(paragraph, "**", ""), func(span string) string {
		if word := codeSpan.FindStringSubmatch(span)[1]; len(word) > 1 && strings.ContainsAny(word, "_.=-") {
			return word
		}
		return strings.ReplaceAll(span, " ", glue)
	})
	const width = 80
	lines := []string{bullet}
	for i, word := range strings.Fields(paragraph) {
		switch last := &lines[len(lines)-1]; {
		case i == 0:
			*last += word
		case len(*last)+1+len(word) <= width:
			*last += " " + word
		default:
			lines = append(lines, strings.Repeat(" ", len(bullet))+word)
		}
	}
	return strings.ReplaceAll(strings.Join(lines, "\n"), glue, " ") + "\n"
}
