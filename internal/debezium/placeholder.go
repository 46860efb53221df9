package debezium

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/internal/debezium/connectconfig"
)

// Resolver supplies the values of placeholders.
type Resolver struct {
	Environ  []string // NAME=VALUE
	ReadFile func(path string) ([]byte, error)
}

// A placeholder is a part of an option's value that a shell, Helm or Kafka Connect still has to replace, such as
// ${DB_HOST} or ${file:/secrets/db.properties:password}. Importing it literally would give a wrong setting, so it is
// resolved if the user has passed --resolve, and otherwise refused. Messages call it a reference.
//
// The same text can mean different things: ${db:main} may be the variable db with a default, or the key main of the
// config provider db. Sometimes the file's format settles that, as a shell script does for its variables. Those are in
// configuration.variables, and the parameter isVariable says that a placeholder is among them.
type placeholder struct {
	text string
	err  error // why it was not resolved; nil if there is no Resolver
}

const (
	// delimited matches config provider references and the templates of envsubst, Helm, Jinja and Kubernetes:
	// ${…}, {{…}}, $(NAME) and #{name}.
	delimited = `\$\{(?:\$\{[^{}]*\}|[^{}])+\}|\{\{[^{}]+\}\}|\$\([A-Za-z_]\w*\)|#\{[\w.]+\}#?`
	// undelimited matches $NAME, %NAME%, __NAME__ and <name>.
	undelimited = `\B\$[A-Z][A-Z0-9_]+\b|%[A-Z][A-Z0-9_]{2,}%|\b__[A-Z][A-Z0-9_]*__\b|^<[\w .-]+>$`

	placeholderSyntax = delimited + `|` + undelimited
	// A password could contain an undelimited form by chance, so there it must be the whole value.
	secretPlaceholderSyntax = delimited + `|^(?:` + undelimited + `)$`
)

var (
	isSecret = regexp.MustCompile(`password$|secret$|user\.info$`)
	// groupSyntax matches ${name}, as a regular expression's replacement refers to a group.
	groupSyntax = regexp.MustCompile(`^\$\{([A-Za-z][A-Za-z0-9]*)\}$`)
	// variableSyntax matches $NAME, $(NAME), ${NAME}, and ${NAME:-default} or Quarkus's ${NAME:default}.
	// The groups are the name, the operator, the default, and the name of the form $NAME.
	variableSyntax = regexp.MustCompile(`^\$[{(]?([A-Za-z_][\w.]*)(?:(:[-=?]?|-)(.*))?[})]$|^\$(\w+)$`)
	// quarkusSyntax matches ${name} and ${name:default}, but not the operators of a Compose file around it.
	// The groups are the name, the default with its colon, and the default.
	quarkusSyntax = regexp.MustCompile(`^\$\{([\w.-]+)(:([^-+=?].*)?)?\}$`)
	// providerSyntax matches ${provider:[path:]key}.
	providerSyntax = regexp.MustCompile(`^\$\{([a-z][\w.-]*):(?:([^}]*?):)?([^}]*)\}$`)
)

// lookup returns the value of option with its placeholders resolved, and those that remain.
func (c *configuration) lookup(option string) (value string, remaining []placeholder) {
	value = c.options[option]
	// A value that the user has overridden is literal. So is one without any of a placeholder's characters.
	if c.overridden[option] || !strings.ContainsAny(value, "${%<_") {
		return value, nil
	}

	syntax := placeholderSyntax
	if isSecret.MatchString(option) {
		syntax = secretPlaceholderSyntax
	}
	// A known variable, such as $host in a shell script, is a placeholder whatever it looks like.
	for _, expression := range c.variables[option] {
		syntax = regexp.QuoteMeta(expression) + "|" + syntax
	}
	pattern, err := regexp.Compile(syntax)
	if err != nil { // an expression is not UTF-8
		return value, []placeholder{{text: c.variables[option][0]}}
	}

	value = pattern.ReplaceAllStringFunc(value, func(text string) string {
		isVariable := slices.Contains(c.variables[option], text)
		if !isVariable && c.isGroup(option, text) {
			return text
		}
		p := placeholder{text: text}
		if c.resolver != nil {
			var resolved string
			resolved, p.err = c.resolve(text, isVariable)
			if p.err == nil {
				return resolved
			}
		}
		remaining = append(remaining, p)
		return text
	})
	return value, remaining
}

// isGroup reports whether text, in a regular expression's replacement, is meant as a named group.
func (c *configuration) isGroup(option, text string) bool {
	prefix, isReplacement := strings.CutSuffix(option, "replacement")
	match := groupSyntax.FindStringSubmatch(text)
	if !isReplacement || match == nil {
		return false
	}
	name := match[1]
	// ${routedByValue} is a group. ${TOPIC} is an environment variable, unless the expression has such a group.
	hasLowerCase := strings.ToUpper(name) != name
	return hasLowerCase || strings.Contains(c.options[prefix+"regex"], "<"+name+">")
}

var errUnknownSyntax = errors.New("only environment variables, their defaults and the env, file and directory providers can be resolved")

// resolve returns the value of one placeholder: that of a config provider, of a variable, or else its default.
func (c *configuration) resolve(text string, isVariable bool) (string, error) {
	if m := providerSyntax.FindStringSubmatch(text); m != nil && !isVariable {
		provider, path, key := m[1], m[2], m[3]
		return c.resolveProvider(provider, path, key)
	}
	v, ok := c.parseVariable(text, isVariable)
	if !ok {
		return "", errUnknownSyntax
	}

	value, err := c.resolver.variable(v.name)
	if err != nil && c.server {
		// Debezium Server runs on Quarkus, which also looks for db.host in the variable DB_HOST, and then among the
		// file's properties. Such a property is not resolved here, and the default must not take its place.
		value, err = c.resolver.variable(notInVariable.ReplaceAllString(strings.ToUpper(v.name), "_"))
		inFile := c.has(connectconfig.ServerOption(v.name)) || slices.Contains(c.stray, v.name)
		if err != nil && inFile {
			return "", fmt.Errorf("%s is another property of the file", v.name)
		}
	}

	switch {
	case err == nil, !v.hasDefault:
		return value, err
	case variableSyntax.MatchString(v.fallback): // the default is a variable too, as in ${A:-${B}}
		return c.resolve(v.fallback, true)
	case strings.Contains(v.fallback, "${"): // a default such as ${B}/path is not resolved
		return "", err
	}
	return v.fallback, nil
}

// A variable is a placeholder that names an environment variable.
type variable struct {
	name, fallback string
	hasDefault     bool
}

// parseVariable returns false unless text is a variable with at most a default. What - and : mean depends on the
// program that replaces the variable. For Debezium Server (c.server), Quarkus's syntax is tried first. Otherwise the
// program is a shell or Compose if isVariable is set, and unknown if it is not:
//
//	text         shell or Compose    unknown program
//	${A:-x}      A, default x        A, default x
//	${A:2}       false               A, default 2
//	${db-host}   db, default host    false
func (c *configuration) parseVariable(text string, isVariable bool) (variable, bool) {
	if m := quarkusSyntax.FindStringSubmatch(text); m != nil && c.server {
		return variable{name: m[1], fallback: m[3], hasDefault: m[2] != ""}, true
	}
	m := variableSyntax.FindStringSubmatch(text)
	if m == nil {
		return variable{}, false
	}
	name, operator, fallback := cmp.Or(m[1], m[4]), m[2], m[3]

	// ${NAME:2} in a shell is a substring, and ${NAME:+x} is an alternative value. ${secret:db/password} is a Strimzi
	// secret.
	if operator == ":" && (isVariable || strings.HasPrefix(fallback, "+")) {
		return variable{}, false
	}
	// ${db-host} is more likely one name than the variable db with the default "host".
	if operator == "-" && !isVariable && name != strings.ToUpper(name) {
		return variable{}, false
	}
	hasDefault := operator != "" && operator != ":?" // :? is followed by an error message
	return variable{name: name, fallback: fallback, hasDefault: hasDefault}, true
}

// resolveProvider resolves a reference as Kafka's config providers do. Without the worker's configuration, a provider
// is recognized by its conventional name.
func (c *configuration) resolveProvider(provider, path, key string) (string, error) {
	class := simpleClassName(strings.TrimSpace(c.options[workerPrefix+"config.providers."+provider+".class"]))
	switch cmp.Or(class, provider) {
	case "env", "EnvVarConfigProvider":
		return c.resolver.variable(key)
	case "dir", "directory", "DirectoryConfigProvider":
		content, err := c.resolver.ReadFile(filepath.Join(path, key))
		return strings.TrimRight(string(content), "\r\n"), err
	case "file", "FileConfigProvider":
		content, err := c.resolver.ReadFile(path)
		if err != nil {
			return "", err
		}
		properties, err := connectconfig.Properties(content)
		if err != nil {
			return "", err
		}
		value, found := properties[key]
		if !found {
			return "", fmt.Errorf("%s has no property %s", path, key)
		}
		return value, nil
	}
	return "", errUnknownSyntax
}

// variable returns the value of an environment variable. Of several entries, the last one applies.
func (r *Resolver) variable(name string) (string, error) {
	for _, entry := range slices.Backward(r.Environ) {
		value, found := strings.CutPrefix(entry, name+"=")
		switch {
		case found && value == "": // an empty value would silently select the option's default
			return "", fmt.Errorf("%s is empty", name)
		case found:
			return value, nil
		}
	}
	return "", fmt.Errorf("%s is not set", name)
}

// describePlaceholder returns the reason for refusing an option that contains p.
func (c *configuration) describePlaceholder(option string, p placeholder) string {
	set := setFlag(option, "VALUE")
	m := variableSyntax.FindStringSubmatch(p.text)
	isProvider := !c.server && providerSyntax.MatchString(p.text)
	hasDefault := m != nil && m[3] != ""
	if hasDefault && !isProvider {
		// Show only the name and the operator. The default may hold a secret, in a URL for example.
		p.text = "${" + m[1] + m[2] + "…}"
	}
	switch {
	case p.text == "${routedByValue}" && strings.HasSuffix(option, "replacement"):
		return "has an unescaped ${routedByValue}, which the shell, Compose or Quarkus replaces before Debezium sees it: pass the value that the running connector has with " + set
	case p.err != nil:
		return fmt.Sprintf("has the reference %s, which cannot be resolved (%v): pass %s", p.text, p.err, set)
	}
	return fmt.Sprintf("has the reference %s: pass --resolve to look it up, or %s", p.text, set)
}
