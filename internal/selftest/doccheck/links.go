package doccheck

import (
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"strings"
)

var (
	codeFence = regexp.MustCompile("(?ms)^ *```.*?^ *```$")
	codeSpan  = regexp.MustCompile("`[^`\n]*`")
	heading   = regexp.MustCompile(`(?m)^#+ +(.*)$`)
	// linkTarget has one group for each form of link: [text](target), [label]: target, and HTML's src or href.
	linkTarget = regexp.MustCompile(`\]\(([^)\s]+)[^)]*\)|(?m)^\[[^\]]+\]: +(\S+)| (?:src|href)="([^"]+)"`)
	urlScheme  = regexp.MustCompile(`^[a-z]+:`)
	nonAnchor  = regexp.MustCompile(`[^\pL\pN_ -]`)
	// pageMention matches a path from the repository root to a page of the manual.
	pageMention = regexp.MustCompile(`\bdocs/[\w/-]+\.md(#[\w-]+)?`)
	// pageLiteral matches a Go string that is a path within the manual, such as the argument of cmdline.Manual.
	pageLiteral = regexp.MustCompile(`"((?:connect|events|migrate|operate|reference|start)/[\w-]+\.md(?:#[\w-]+)?)"`)
	// htmlAnchor keeps the fragment of a heading that was renamed.
	htmlAnchor = regexp.MustCompile(`<a id="([\w-]+)">`)
)

// BrokenLinks describes each reference in the text of a file that does not resolve in fsys.
// It checks the relative links of Markdown files, and mentions of manual pages in any file.
func BrokenLinks(fsys fs.FS, name, text string) (problems []string) {
	var targets []string
	if path.Ext(name) == ".md" {
		prose := codeSpan.ReplaceAllString(codeFence.ReplaceAllString(text, ""), "")
		for _, m := range linkTarget.FindAllStringSubmatch(prose, -1) {
			target := m[1] + m[2] + m[3] // only one group has matched
			switch {
			case strings.HasPrefix(target, "#"):
				targets = append(targets, name+target)
			case !urlScheme.MatchString(target):
				targets = append(targets, path.Join(path.Dir(name), target))
			}
		}
		text = linkTarget.ReplaceAllString(text, "") // so that a link does not count as a mention too
	}
	targets = append(targets, pageMention.FindAllString(text, -1)...)
	if path.Ext(name) == ".go" {
		for _, m := range pageLiteral.FindAllStringSubmatch(text, -1) {
			targets = append(targets, "docs/"+m[1])
		}
	}

	for _, target := range targets {
		file, anchor, _ := strings.Cut(target, "#")
		if _, err := fs.Stat(fsys, file); err != nil {
			problems = append(problems, file+" does not exist")
		} else if anchor != "" && path.Ext(file) == ".md" {
			page, err := fs.ReadFile(fsys, file)
			if err != nil || !anchors(string(page))[anchor] {
				problems = append(problems, fmt.Sprintf("%s has no heading #%s", file, anchor))
			}
		}
	}
	return problems
}

// anchors returns the fragment identifiers that GitHub generates for the headings and the anchors of a page.
func anchors(page string) map[string]bool {
	page = codeFence.ReplaceAllString(page, "")
	all := map[string]bool{}
	for _, m := range htmlAnchor.FindAllStringSubmatch(page, -1) {
		all[m[1]] = true
	}
	for _, m := range heading.FindAllStringSubmatch(page, -1) {
		title := strings.ToLower(linkTarget.ReplaceAllString(m[1], ""))
		base := strings.ReplaceAll(nonAnchor.ReplaceAllString(title, ""), " ", "-")
		anchor := base
		for n := 1; all[anchor]; n++ {
			anchor = fmt.Sprintf("%s-%d", base, n)
		}
		all[anchor] = true
	}
	return all
}
