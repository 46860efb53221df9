package connectconfig

import (
	"fmt"
	"regexp"
	"strings"
)

const (
	ksqlQuoted = `'(?:[^']|'')*'|"(?:[^"]|"")*"|` + "`[^`]*`"
	ksqlToken  = `(` + ksqlQuoted + `|[^\s'"=,()]+)`
)

var (
	// ksqlComment matches a comment or quoted text. Quoted text is consumed whole, so a -- in it starts no comment.
	ksqlComment = regexp.MustCompile(ksqlQuoted + `|--.*|/\*(?s:.*?)\*/`)
	// ksqlCreate matches a statement up to its first property. The group is the connector's name.
	ksqlCreate = regexp.MustCompile(`(?i)\bCREATE\s+SOURCE\s+CONNECTOR\s+(?:IF\s+NOT\s+EXISTS\s+)?` +
		ksqlToken + `\s+WITH\s*\(\s*`)
	// The groups of ksqlProperty are the option, the value and, after the last property, the closing parenthesis.
	ksqlProperty = regexp.MustCompile(`^` + ksqlToken + `\s*=\s*` + ksqlToken + `\s*(?:,\s*)?(\))?`)
)

// readKSQL reads the CREATE SOURCE CONNECTOR statements of a ksqlDB script:
//
//	CREATE SOURCE CONNECTOR orders WITH ('connector.class' = '…', 'database.port' = 5432);
func (r *reader) readKSQL(text string) error {
	// Remove the comments, but keep their lines for the line numbers in errors.
	text = ksqlComment.ReplaceAllStringFunc(text, func(match string) string {
		if match[0] == '-' || match[0] == '/' {
			return " " + strings.Repeat("\n", strings.Count(match, "\n"))
		}
		return match
	})

	r.hint = "expected CREATE SOURCE CONNECTOR name WITH (…)" // shown if no connector is found
	for _, statement := range ksqlCreate.FindAllStringSubmatchIndex(text, -1) {
		firstProperty := statement[1] // the end of the match
		nameToken := text[statement[2]:statement[3]]
		options, err := ksqlOptions(text, firstProperty)
		if err != nil {
			return err
		}
		name, quoted := ksqlUnquote(nameToken)
		if !quoted {
			name = strings.ToUpper(name) // as ksqlDB does, so the connector's offsets have this name
		}
		delete(options, "name") // addConnector would prefer it to the statement's name
		r.addConnector(name, options)
	}
	return nil
}

// ksqlOptions reads the properties from offset at up to the closing parenthesis.
func ksqlOptions(text string, at int) (map[string]string, error) {
	options := map[string]string{}
	for {
		m := ksqlProperty.FindStringSubmatch(text[at:])
		if m == nil {
			return nil, fmt.Errorf("line %d: expected 'option' = 'value' or a closing parenthesis", lineAt(text, at))
		}
		option, _ := ksqlUnquote(m[1])
		options[option], _ = ksqlUnquote(m[2])
		if m[3] != "" { // the closing parenthesis
			return options, nil
		}
		at += len(m[0])
	}
}

// ksqlUnquote removes the quotes of a token. Inside them, a doubled quote stands for one.
func ksqlUnquote(token string) (text string, quoted bool) {
	quote := token[:1]
	if len(token) < 2 || !strings.ContainsAny(quote, "'\"`") {
		return token, false
	}
	return strings.ReplaceAll(token[1:len(token)-1], quote+quote, quote), true
}
