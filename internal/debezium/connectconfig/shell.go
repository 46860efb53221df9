package connectconfig

import (
	"fmt"
	"regexp"
	"strings"

	"mvdan.cc/sh/v3/syntax"
)

// A script is a parsed shell script. It is never run: any word or here-document that holds a configuration is read,
// whichever command receives it.
//
//	HOST=db
//	curl -X PUT localhost:8083/connectors/orders/config -d @- <<EOF
//	{"connector.class": "…", "database.hostname": "$HOST", "database.password": "$PASSWORD"}
//	EOF
//
// This gives the connector "orders". Its host is db, and its password remains the variable ${PASSWORD}.
type script struct {
	*reader
	text            string
	constants       map[string]string // the values that are known without running the script, by "${NAME}"
	properties, env map[string]string // from assignments and from words such as -e NAME=VALUE
	err             error
}

var (
	// shellSetting matches NAME=VALUE, --env=NAME=VALUE and -Ddebezium.name=VALUE. The groups are name and value.
	shellSetting = regexp.MustCompile(`(?s)^(?:-D|--env=)?([A-Z][A-Z0-9_]*|(?:debezium|quarkus)\.[\w.-]+)=(.*)$`)
	// serverLine matches a line of Debezium Server's properties.
	serverLine = regexp.MustCompile(`(?m)^\s*debezium\.[\w.-]+\s*=`)
	// dataFlag matches a flag of curl or wget that is joined to its JSON, up to the opening brace, as in --data={.
	dataFlag = regexp.MustCompile(`^(?:-d|--(?:data|data-raw|data-binary|json|post-data|body-data)=)\s*\{`)
	// editsText matches sed, and a jq that appears to assign something.
	editsText = regexp.MustCompile(`\bsed\s|\bjq\s.*(?:--arg|[\]"+|]\s*=[^=])`)
)

func (r *reader) readShell(text string) error {
	file, err := parseShell(text)
	if err != nil {
		return err
	}

	s := &script{reader: r, text: text, properties: map[string]string{}, env: map[string]string{}}
	s.findConstants(file)
	firstNew := len(r.connectors) // the connectors from this index on come from the script
	syntax.Walk(file, s.visit)
	if s.err != nil {
		return s.err
	}

	r.nameConnectors(firstNew, s.connectorName(file))
	r.addSettings(s.properties, s.env)
	if editsText.MatchString(text) {
		for _, c := range r.connectors[firstNew:] {
			c.Notes = append(c.Notes, "the script runs sed or jq; any change that they make to the configuration was not applied")
		}
	}
	// The hint is shown only if no connector was found.
	r.hint = "the script has no JSON with connector.class; if it sends a file, pass that file"
	return nil
}

// visit is the callback of syntax.Walk. It returns whether the children of node must still be visited.
func (s *script) visit(node syntax.Node) bool {
	if s.err != nil {
		return false
	}
	switch node := node.(type) {
	case *syntax.Stmt:
		switch node.Cmd.(type) {
		case *syntax.CallExpr, *syntax.DeclClause:
			s.visitSimpleCommand(node)
			return false
		}
	case *syntax.Assign:
		if node.Name != nil && node.Value != nil {
			isSetting := s.readSetting(node.Name.Value + "=" + s.expand(node.Value.Parts, unquoted))
			return !isSetting
		}
	case *syntax.Redirect:
		if node.Hdoc != nil {
			s.readText(node.Hdoc, s.hereDocument(node))
			return false
		}
	case *syntax.Word:
		text := s.expand(node.Parts, unquoted)
		if !s.readSetting(text) {
			s.readText(node, text)
		}
	}
	return true
}

// visitSimpleCommand visits the parts of one command, such as a call of curl. A configuration that is sent with PUT has
// its name in the URL, so the connectors that the command contains are then named after the URL in the same command.
func (s *script) visitSimpleCommand(command *syntax.Stmt) {
	firstNew := len(s.connectors)
	syntax.Walk(command, func(node syntax.Node) bool {
		if node == command { // Walk begins with the command itself, which visit would pass back here
			return true
		}
		return s.visit(node)
	})
	if len(s.connectors) > firstNew {
		s.nameConnectors(firstNew, s.connectorName(command))
	}
}

// readSetting records text if it is a setting in the form NAME=VALUE, and reports whether it did.
//
// A script has variables of its own too. The settings of Debezium Server can be told from those by their prefix. The
// settings of a Kafka Connect worker have no common prefix, so with wantWorker every variable counts as a setting.
func (s *script) readSetting(text string) bool {
	m := shellSetting.FindStringSubmatch(text)
	if m == nil || (strings.Contains(m[2], "\n") && m[1] != strimziProperties) {
		return false
	}
	name, value := m[1], m[2]

	settings := s.env
	if !s.wantWorker {
		property, isServer := serverProperty(name)
		if !isServer || !namesOption(property) {
			return false // the script's own variable, such as DEBEZIUM_URL
		}
		if s.embeds(value) {
			return false // a whole configuration, which readText reads
		}
		if property == name { // it is written as debezium.sink.type, not as DEBEZIUM_SINK_TYPE
			settings = s.properties
		}
	}

	if old, ok := settings[name]; ok && old != value {
		// Which of the two values applies is decided when the script runs. So the setting remains the variable ${NAME}.
		value = s.sentinelFor("${" + name + "}")
	}
	settings[name] = value
	return true
}

// namesOption reports whether a property that begins with "debezium." looks like an option of Debezium Server. With two
// exceptions, those have at least three parts: debezium.sink.type is an option, and debezium.url is not.
func namesOption(property string) bool {
	switch property {
	case "debezium.transforms", "debezium.predicates":
		return true
	}
	return strings.Count(property, ".") >= 2
}

// readText reads text, a word or here-document, if it holds a configuration.
func (s *script) readText(node syntax.Node, text string) {
	if flag := dataFlag.FindString(text); flag != "" {
		text = text[len(flag)-1:] // from the opening brace on
	}
	if !serverLine.MatchString(text) && !s.embeds(text) {
		return
	}
	text = atLine(int(node.Pos().Line()), text) // so that an error has the line number in the script
	format := detect(text)
	switch {
	case format.name == "properties" && serverLine.MatchString(text):
		// A script may write Debezium Server's properties in several parts, so they are collected.
		if err := s.parseProperties(text, s.properties, s.env); err != nil {
			s.err = fmt.Errorf("properties: %w", err)
		}
	case s.embeds(text):
		s.err = s.read(text, format)
	}
}

// connectorName returns the connector's name if the URLs under node agree on one.
func (s *script) connectorName(node syntax.Node) string {
	var name string
	unique := true
	syntax.Walk(node, func(node syntax.Node) bool {
		word, ok := node.(*syntax.Word)
		if !ok {
			return true
		}
		if found := nameInURL(s.expand(word.Parts, unquoted)); found != "" {
			if name != "" && name != found {
				unique = false
			}
			name = found
		}
		return true
	})
	if !unique {
		return ""
	}
	return name
}

// unknownCommand stands for a command substitution, whose own text may contain a secret.
const unknownCommand = "$(…)"

// The escapes that a shell removes in each context.
var (
	unquoted     = regexp.MustCompile(`(?s)\\.`)
	doubleQuoted = regexp.MustCompile("\\\\[$`\"\\\\\n]")
	hereDocument = regexp.MustCompile("\\\\[$`\\\\\n]")

	ansiEscapes = strings.NewReplacer(`\\`, `\`, `\'`, `'`, `\"`, `"`, `\n`, "\n", `\t`, "\t") // in $'…'
)

// maxConstant is the length of expanded text from which constants are no longer substituted. With B=$A$A, C=$B$B and so
// on, a value doubles with each line of a script.
const maxConstant = 64 << 10

// expand returns the text that the shell would make of parts. It substitutes constants, and has a sentinel for any
// other expression. If HOST is the constant db and the script does not set PORT, then "$HOST:$PORT" ends up as
// db:${PORT}. escapes is unquoted, doubleQuoted or hereDocument.
func (s *script) expand(parts []syntax.WordPart, escapes *regexp.Regexp) string {
	var b strings.Builder
	for _, part := range parts {
		switch part := part.(type) {
		case *syntax.Lit:
			b.WriteString(escapes.ReplaceAllStringFunc(part.Value, func(escape string) string {
				return strings.TrimPrefix(escape[1:], "\n") // an escaped line break is removed altogether
			}))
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
			if part.Short { // $NAME
				expression = "${" + strings.TrimPrefix(expression, "$") + "}"
			}
			withinLimits := b.Len() < maxConstant && s.expanded <= maxExpandedBytes
			if value, ok := s.constants[expression]; ok && withinLimits {
				s.expanded += len(value)
				b.WriteString(value)
			} else {
				b.WriteString(s.sentinelFor(expression))
			}
		default: // such as a command substitution
			b.WriteString(s.sentinelFor(unknownCommand))
		}
	}
	return b.String()
}

// source returns the text of node as it is written.
func (s *script) source(node syntax.Node) string {
	end := min(int(node.End().Offset()), len(s.text))
	return s.text[min(int(node.Pos().Offset()), end):end]
}

// hereDocument returns the text that a command receives from a here-document.
func (s *script) hereDocument(r *syntax.Redirect) string {
	var text string
	if strings.ContainsAny(s.source(r.Word), `'"\`) { // a quoted delimiter turns expansion off
		text = r.Hdoc.Lit()
	} else {
		text = s.expand(r.Hdoc.Parts, hereDocument)
	}
	if r.Op == syntax.DashHdoc { // <<-
		return leadingTabs.ReplaceAllString(text, "")
	}
	return text
}

var leadingTabs = regexp.MustCompile(`(?m)^\t+`)

// findConstants records the variables that the script sets exactly once, unconditionally: in a statement of its own
// at the top level, such as HOST=db or export HOST=db.
func (s *script) findConstants(file *syntax.File) {
	s.constants = map[string]string{}
	assignments := countAssignments(file)
	for _, statement := range file.Stmts {
		var list []*syntax.Assign
		switch command := statement.Cmd.(type) {
		case *syntax.CallExpr:
			if len(command.Args) == 0 {
				list = command.Assigns
			} else if name := command.Args[0].Lit(); name == "source" || name == "." {
				clear(s.constants) // the other file may change them
			}
		case *syntax.DeclClause:
			list = command.Args
		}

		for _, a := range list {
			if !isPlainAssignment(a) || assignments[a.Name.Value] != 1 {
				continue
			}
			value := s.expand(a.Value.Parts, unquoted)
			// After TOKEN=$(cat file), TOKEN is no constant: ${TOKEN} tells the user more than $(…) would.
			restored, _ := s.restore(value)
			if !strings.Contains(restored, unknownCommand) {
				s.constants["${"+a.Name.Value+"}"] = value
			}
		}
	}
}

// isPlainAssignment reports whether a is NAME=VALUE, as opposed to NAME, NAME+=VALUE or NAME[1]=VALUE.
func isPlainAssignment(a *syntax.Assign) bool {
	return a.Name != nil && a.Value != nil && !a.Append && a.Index == nil
}

// countAssignments returns, by variable, the number of assignments, for loops and read commands that set it.
func countAssignments(file *syntax.File) map[string]int {
	assignments := map[string]int{}
	syntax.Walk(file, func(node syntax.Node) bool {
		switch node := node.(type) {
		case *syntax.Assign:
			if node.Name != nil && !node.Naked { // "export NAME" is naked, and sets nothing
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
	return assignments
}
