package connectconfig

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v3"
)

var (
	templateAction    = regexp.MustCompile(`\{\{[^{}\n]*\}\}`)
	templateStatement = regexp.MustCompile(`(?m)^[ \t]*\{\{[^{}\n]*\}\}[ \t]*$`)
	templateLabels    = regexp.MustCompile(`(?m)^[ \t]*\{\{-? *include "[^"]*[lL]abels"[^{}\n]*\}\}[ \t]*$`)
	templateSwitch    = regexp.MustCompile(`^\s*(\{\{-? *if [^{}\n]*\}\})(?s:.*)\n(\{\{-? *end *-?\}\})\s*$`)
	yamlPosition      = regexp.MustCompile(`line \d+: .*`)
)

func (r *reader) markTemplates(text string) string {
	return templateAction.ReplaceAllStringFunc(text, r.mark)
}

// readYAML reads one or more YAML documents.
func (r *reader) readYAML(text string) error {
	// Of a Helm template's statements, only these two cannot change an option.
	text = templateLabels.ReplaceAllString(text, "")
	if at := templateSwitch.FindStringSubmatchIndex(text); at != nil {
		text = text[:at[2]] + text[at[3]:at[4]]
	}
	if at := templateStatement.FindStringIndex(text); at != nil {
		return fmt.Errorf("line %d: the file is a template; pass the rendered file, such as the output of helm template", lineAt(text, at[0]))
	}
	d := yaml.NewDecoder(strings.NewReader(r.markTemplates(text)))
	for {
		var node yaml.Node
		var document any
		err := d.Decode(&node)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			keepText(&node)
			err = node.Decode(&document)
		}
		if err != nil {
			return yamlError(err)
		}
		if err := r.readDocument(document); err != nil {
			return err
		}
	}
}

// keepText makes scalars decode as strings, so that 0123 and 1.10 stay as written.
func keepText(node *yaml.Node) {
	if node.Kind == yaml.ScalarNode && node.Tag != "!!null" && node.Tag != "!!merge" {
		node.Tag = "!!str"
	}
	for i, child := range node.Content {
		if node.Kind == yaml.MappingNode && i%2 == 0 && child.Tag == "!!null" {
			child.Tag = "!!str"
		}
		keepText(child)
	}
}

// yamlError keeps only the library's syntax errors. The others quote the document.
func yamlError(err error) error {
	message := err.Error()
	switch {
	case strings.Contains(message, "anchor"):
		return errors.New("a value starts with * but is not a valid alias; put it in quotes")
	case yamlPosition.MatchString(message) && !strings.Contains(message, "`"):
		return errors.New(yamlPosition.FindString(message))
	}
	return errors.New("the document is not valid")
}
