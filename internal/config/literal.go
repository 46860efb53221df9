package config

import (
	"errors"
	"regexp"
	"slices"
	"strings"
)

var (
	errQuoted = errors.New("is enclosed in quotes that are part of the value; remove them (docker run --env-file does not)")
	// errSQLString is for a value that the server accepts: it makes a condition false on MySQL, and sorts no rows.
	errSQLString = errors.New("is only a string in SQL, the same for every row; remove the quotes around it (kustomize and docker run --env-file do not)")

	// These match a string literal, or a list of them.
	singleQuotedSQL = sqlStrings(`'(?:[^']|''|\\')*'`)
	doubleQuotedSQL = sqlStrings(`"(?:[^"]|""|\\")*"`)

	// reference matches what a shell, Compose, Kubernetes or Spring would have replaced: ${name}, $(NAME) or $NAME.
	reference = regexp.MustCompile(`\$\{[A-Za-z_][^{}]*\}|\$\([A-Z_][A-Z0-9_]*\)|\B\$[A-Z_][A-Z0-9_]+\b`)
	// inlineComment matches a # that starts a word, except in the Postgres operators #> and #-.
	inlineComment = regexp.MustCompile(`(^|\s)#([^>-]|$)`)
)

const (
	unexpandedReference = "contains a reference to a variable, but outboxd expands nothing and uses the text as it is"
	commentInValue      = "contains a #; what follows it is part of the value, not a comment"
)

func sqlStrings(literal string) *regexp.Regexp {
	return regexp.MustCompile(`^\s*` + literal + `(?:\s*,\s*` + literal + `)*\s*$`)
}

// isSQLString reports whether the source's server reads s as nothing but strings. Double quotes enclose a name on
// Postgres. On MySQL they never do, because outboxd's sessions have no ANSI_QUOTES.
func (l *loader) isSQLString(s string) bool {
	return singleQuotedSQL.MatchString(s) || l.c.Source.MySQL() && doubleQuotedSQL.MatchString(s)
}

// isQuoted reports whether s is one quoted string.
func isQuoted(s string) bool {
	if len(s) < 2 || !startsWithQuote(s) {
		return false
	}
	closingQuote := 1 + strings.IndexByte(s[1:], s[0])
	return closingQuote == len(s)-1
}

func startsWithQuote(s string) bool { return strings.HasPrefix(s, `"`) || strings.HasPrefix(s, "'") }

// WithoutKeptQuotes returns a value of the environment without the quotes that kustomize and Docker leave around it.
// It removes them only from values that need them in an env file for Compose or systemd, and that never have their own:
// a route, tables with quoted names, and the user name of Azure Event Hubs. A password may have any character.
func WithoutKeptQuotes(name, value string) string {
	if !isQuoted(value) {
		return value
	}
	inner := value[1 : len(value)-1]
	isRoute := setting{name: name}.nameEndsIn("_ROUTE_REGEX", "_ROUTE_REPLACEMENT")
	hasQuotedTables := name == "OUTBOXD_TABLES" && value[0] == '\'' && strings.Contains(inner, `"`)
	if isRoute || hasQuotedTables || name == "OUTBOXD_KAFKA_SASL_USERNAME" && inner == "$ConnectionString" {
		return inner
	}
	return value
}

// checkValues reports quotes, references and comments that were meant for a shell or another env file parser. outboxd
// takes such a value literally, because a password or a name can contain them. checkValues also masks credentials that
// were put in an address by mistake.
func (l *loader) checkValues() {
	for i := range l.vars {
		v := &l.vars[i]
		for _, name := range v.names() {
			if given, ok := l.lookUp(name); ok {
				l.checkValue(v, given)
			}
		}
		isAddress := v.Name == kafkaBrokers || strings.HasSuffix(v.Name, "_URL")
		if isAddress && !v.Secret {
			l.maskCredentials(v)
		}
	}
}

// checkValue reports at most one of these mistakes in a setting.
func (l *loader) checkValue(v *Variable, s setting) {
	isSQL := s.nameEndsIn("_SNAPSHOT_ORDER_BY", "_SNAPSHOT_WHERE")
	if isSQL && l.isSQLString(s.value) {
		l.rejectValue(v, s, errSQLString)
		return
	}
	takesQuotedNames := isSQL || s.nameEndsIn("_TABLES")
	if isQuoted(s.value) && !takesQuotedNames {
		l.reportQuotes(v, s)
		return
	}

	// A password may contain $ and # by chance, so it is suspect only if all of it is a reference.
	isPassword := v.Secret && !s.nameEndsIn("_URL", fileSuffix)
	found := reference.FindString(s.value)
	hasReference := found != "" && (!isPassword || found == s.value)
	usesDollarItself := s.nameEndsIn("_ROUTE_REPLACEMENT", "_ROUTE_REGEX")
	if hasReference && !usesDollarItself {
		l.warn(s.name, unexpandedReference)
		return
	}

	// ReadEnvFile has reported the comments in the env file, with their line numbers.
	if s.origin == "environment" && !isPassword && inlineComment.MatchString(s.value) {
		l.warn(s.name, commentInValue)
	}
}

// reportQuotes reports a value that is enclosed in quotes. If parsing has rejected the value already, the quotes are
// the likely cause, so they replace the reason that was given.
func (l *loader) reportQuotes(v *Variable, s setting) {
	earlier := slices.IndexFunc(l.problems, func(p Problem) bool { return p.Name == s.name })
	switch {
	case earlier >= 0:
		l.problems[earlier].Reason = errQuoted.Error()
	case s.nameEndsIn("_TOPIC", "_ROUTE_REPLACEMENT"): // no topic has quotes in its name
		l.rejectValue(v, s, errQuoted)
	default:
		l.warn(s.name, errQuoted.Error())
	}
}

func (s setting) nameEndsIn(suffixes ...string) bool {
	return slices.ContainsFunc(suffixes, func(suffix string) bool { return strings.HasSuffix(s.name, suffix) })
}
