package connectconfig

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

var (
	// templateAction matches a placeholder or an action of a template, such as {{ host }}.
	templateAction = regexp.MustCompile(`\{\{[^{}\n]*\}\}`)
	// templateStatement matches an action on a line of its own, which may add or remove other lines.
	templateStatement = regexp.MustCompile(`(?m)^[ \t]*\{\{[^{}\n]*\}\}[ \t]*$`)

	// yamlPosition matches the part of the library's message from the line number on.
	yamlPosition = regexp.MustCompile(`line \d+: .*`)
)

// protectTemplates replaces each template action with a sentinel, which YAML takes for plain text.
func (r *reader) protectTemplates(text string) string {
	return templateAction.ReplaceAllStringFunc(text, r.sentinelFor)
}

// readYAML reads one or more YAML documents. A placeholder within a line, such as {{ host }}, is an unknown value. A
// template's action on a line of its own may add or remove options, so a file that has one is refused.
func (r *reader) readYAML(text string) error {
	if at := templateStatement.FindStringIndex(text); at != nil {
		return fmt.Errorf("line %d: the file is a template; pass the rendered file, such as the output of helm template", lineAt(text, at[0]))
	}

	d := yaml.NewDecoder(strings.NewReader(r.protectTemplates(text)))
	for {
		var node yaml.Node
		var document any
		err := d.Decode(&node)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return yamlError(err)
		}

		if err := r.checkYAML(&node, 0, false); err != nil { // at the top, and not in an alias
			return err
		}
		keepText(&node)
		if err := node.Decode(&document); err != nil {
			return yamlError(err)
		}
		if err := r.readDocument(document); err != nil {
			return err
		}
	}
}

// checkYAML applies the limits to a document before the library expands its aliases and compares its keys.
// inAlias is set below an alias, where each node counts as expanded text.
func (r *reader) checkYAML(node *yaml.Node, depth int, inAlias bool) error {
	if inAlias {
		r.expanded += len(node.Value) + 1
	}
	switch {
	case depth > maxNesting:
		return errNesting
	case r.expanded > maxExpandedBytes:
		return errExpansion
	case node.Kind == yaml.MappingNode && len(node.Content) > 2*maxOptions: // a key and a value for each
		return errOptions
	case node.Kind == yaml.AliasNode:
		return r.checkYAML(node.Alias, depth, true)
	}
	if key := repeatedKey(node); key != nil {
		return fmt.Errorf("line %d: mapping key %.80q is already defined", key.Line, key.Value)
	}
	for _, child := range node.Content {
		if err := r.checkYAML(child, depth+1, inAlias); err != nil {
			return err
		}
	}
	return nil
}

// repeatedKey returns the first key that a mapping has twice, or nil. The library would build an error for every pair.
func repeatedKey(node *yaml.Node) *yaml.Node {
	if node.Kind != yaml.MappingNode {
		return nil
	}
	seen := map[string]bool{}
	for pair := range slices.Chunk(node.Content, 2) {
		key := pair[0]
		if seen[key.Value] {
			return key
		}
		seen[key.Value] = true
	}
	return nil
}

// keepText makes scalars decode as strings, so that 0123 and 1.10 stay as written.
func keepText(node *yaml.Node) {
	if node.Kind == yaml.ScalarNode && node.Tag != "!!null" && node.Tag != "!!merge" {
		node.Tag = "!!str"
	}
	for i, child := range node.Content {
		isKey := node.Kind == yaml.MappingNode && i%2 == 0
		if isKey && child.Tag == "!!null" { // such as Quarkus's key ~
			child.Tag = "!!str"
		}
		keepText(child)
	}
}

// yamlError returns an error that is safe to show. Many of the library's messages quote the document, which may hold
// passwords. So only the text of a syntax error without a quotation in backticks is kept.
func yamlError(err error) error {
	message := err.Error()
	switch {
	case strings.Contains(message, "max depth"):
		return errNesting
	case strings.Contains(message, "excessive aliasing"):
		return errors.New("nearly all of the document comes from aliases" + seeLimits)
	case strings.Contains(message, "anchor"):
		return errors.New("a value starts with * but is not a valid alias; put it in quotes")
	case yamlPosition.MatchString(message) && !strings.Contains(message, "`"):
		return errors.New(yamlPosition.FindString(message))
	}
	return errors.New("the document is not valid")
}
