package connectconfig

import (
	"regexp"
	"strings"

	"mvdan.cc/sh/v3/syntax"
)

// The escapes that a shell removes in each context.
var (
	unquoted     = regexp.MustCompile(`(?s)\\.`)
	doubleQuoted = regexp.MustCompile("\\\\[$`\"\\\\\n]")
	hereDocument = regexp.MustCompile("\\\\[$`\\\\\n]")

	ansiEscapes = strings.NewReplacer(`\\`, `\`, `\'`, `'`, `\"`, `"`, `\n`, "\n", `\t`, "\t") // in $'…'
)

// maxConstant limits a constant, which can double in size with each line of a script.
const maxConstant = 64 << 10

// expand returns the text that the shell makes of parts, with marks for what only running it can tell.
func (s *script) expand(parts []syntax.WordPart, escapes *regexp.Regexp) string {
	var b strings.Builder
	for _, part := range parts {
		switch part := part.(type) {
		case *syntax.Lit:
			b.WriteString(escapes.ReplaceAllStringFunc(part.Value, func(escape string) string { return strings.TrimPrefix(escape[1:], "\n") }))
		case *syntax.SglQuoted:
			if part.Dollar {
				b.WriteString(ansiEscapes.Replace(part.Value))
			} else {
				b.WriteString(part.Value)
			}
		case *syntax.DblQuoted:
			b.WriteString(s.expand(part.Parts, doubleQuoted))
		case *syntax.ParamExp:
			expression := s.source(part)
			if part.Short {
				expression = "${" + strings.TrimPrefix(expression, "$") + "}"
			}
			if value, ok := s.constants[expression]; ok && b.Len() < maxConstant && s.expanded <= maxExpandedBytes {
				s.expanded += len(value)
				b.WriteString(value)
			} else {
				b.WriteString(s.mark(expression))
			}
		default:
			b.WriteString(s.mark("$(…)")) // the command may contain a secret
		}
	}
	return b.String()
}

func (s *script) source(node syntax.Node) string {
	end := min(int(node.End().Offset()), len(s.text))
	return s.text[min(int(node.Pos().Offset()), end):end]
}

func (s *script) hereDocument(r *syntax.Redirect) string {
	var text string
	if strings.ContainsAny(s.source(r.Word), `'"\`) { // a quoted delimiter turns expansion off
		text = r.Hdoc.Lit()
	} else {
		text = s.expand(r.Hdoc.Parts, hereDocument)
	}
	if r.Op == syntax.DashHdoc {
		return leadingTabs.ReplaceAllString(text, "")
	}
	return text
}

var leadingTabs = regexp.MustCompile(`(?m)^\t+`)

// findConstants records the variables that the script sets exactly once, unconditionally.
func (s *script) findConstants(file *syntax.File) {
	s.constants = map[string]string{}
	assignments := map[string]int{}
	syntax.Walk(file, func(node syntax.Node) bool {
		switch node := node.(type) {
		case *syntax.Assign:
			if node.Name != nil && !node.Naked {
				assignments[node.Name.Value]++
			}
		case *syntax.WordIter:
			assignments[node.Name.Value]++
		case *syntax.CallExpr:
			if len(node.Args) > 0 && node.Args[0].Lit() == "read" {
				for _, arg := range node.Args[1:] {
					assignments[arg.Lit()]++
				}
			}
		}
		return true
	})
	for _, statement := range file.Stmts {
		var list []*syntax.Assign
		switch command := statement.Cmd.(type) {
		case *syntax.CallExpr:
			if len(command.Args) == 0 {
				list = command.Assigns
			}
			if len(command.Args) > 0 && (command.Args[0].Lit() == "source" || command.Args[0].Lit() == ".") {
				clear(s.constants) // the other file may change them
			}
		case *syntax.DeclClause:
			list = command.Args
		}
		for _, a := range list {
			plain := a.Name != nil && a.Value != nil && !a.Append && a.Index == nil
			if !plain || assignments[a.Name.Value] != 1 {
				continue
			}
			// A variable that holds a command's output is better known by its own name.
			value := s.expand(a.Value.Parts, unquoted)
			if restored, _ := s.restore(value); !strings.Contains(restored, "$(…)") {
				s.constants["${"+a.Name.Value+"}"] = value
			}
		}
	}
}
