package config

import (
	"fmt"
	"maps"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/agnivade/levenshtein"
)

// Limits on reporting unknown variables, because computing suggestions is expensive.
const (
	maxUnknown   = 50
	maxNameBytes = 200
)

// UnresolvedPrefix starts the variables that import-debezium writes to its env file for the options that it refuses to
// translate. Load always rejects them.
const UnresolvedPrefix = Prefix + "UNRESOLVED_"

// checkUnresolved rejects the given variables, which start with UnresolvedPrefix. Without the refused options, the
// imported settings could produce other records or partitions than Debezium did.
func (l *loader) checkUnresolved(names []string) {
	for _, name := range names[:min(len(names), maxUnknown)] {
		l.reject(name[:min(len(name), maxNameBytes)],
			"marks an option that import-debezium refused: follow the REFUSED comment in the env file", "")
	}
}

// checkUnknown reports the variables that start with Prefix but are not defined. It ignores Kubernetes's service links.
func (l *loader) checkUnknown() {
	// The level with precedence is copied last.
	given := map[string]string{}
	for _, lv := range slices.Backward(l.levels) {
		maps.Copy(given, lv.vars)
	}

	known := knownNames(l.vars)
	var unresolved, unknown []string
	for _, name := range slices.Sorted(maps.Keys(given)) {
		switch {
		case strings.HasPrefix(name, UnresolvedPrefix):
			unresolved = append(unresolved, name)
		case !slices.Contains(known, name) && !isServiceLink(name, given):
			unknown = append(unknown, name)
		}
	}
	l.checkUnresolved(unresolved)

	strict := true
	if s, ok := l.settings["OUTBOXD_STRICT_ENV"]; ok {
		strict, _ = parseBool(s.value)
	}
	for i, name := range unknown[:min(len(unknown), maxUnknown)] {
		name = name[:min(len(name), maxNameBytes)]
		reason := "is not a known variable" + suggestion(name, l.vars)
		ownsName := func(t Table) bool { return t.Alias != "" && strings.HasPrefix(name, t.VariablePrefix()) }
		if strings.HasPrefix(name, Prefix+"TABLE_") && !slices.ContainsFunc(l.c.Tables, ownsName) {
			reason = "matches no table alias in OUTBOXD_TABLES" + l.aliasHint()
		}
		if i == maxUnknown-1 && len(unknown) > maxUnknown {
			reason += fmt.Sprintf("; %d more variables are unknown", len(unknown)-maxUnknown)
		}
		if strict {
			l.reject(name, reason, "")
		} else {
			l.warn(name, reason)
		}
	}
}

// aliasHint returns an error suffix that lists the defined table aliases.
func (l *loader) aliasHint() string {
	var names []string
	for _, t := range l.c.Tables {
		if t.Alias != "" {
			names = append(names, t.Alias)
		}
	}
	if names == nil {
		return "; define one with alias=table"
	}
	return "; the aliases are " + strings.Join(names, ", ")
}

// suggestion returns an error suffix that suggests the name that was meant, if that is clear.
func suggestion(name string, vars []Variable) string {
	if base, ok := strings.CutSuffix(name, fileSuffix); ok {
		if slices.ContainsFunc(vars, func(v Variable) bool { return v.Name == base && !v.Secret }) {
			return "; only secrets can be read from a file, so set " + base
		}
	}
	return closestMatch(meantVariable(name, knownNames(vars)))
}

func closestMatch(meant string) string {
	if meant == "" {
		return ""
	}
	return "; the closest match is " + meant
}

// maxPrefixEdits allows a missing letter or two swapped ones.
const maxPrefixEdits = 2

// checkPrefixes warns about variables that are ignored because their prefix is misspelled. They are not errors, because
// a name such as OUTBOX_TOPIC may belong to the application. entries have the form NAME=value.
func (l *loader) checkPrefixes(entries []string) {
	known := knownNames(l.vars)
	reported := map[string]bool{}
	for _, entry := range entries {
		name, value, _ := strings.Cut(entry, "=")
		if value == "" || strings.HasPrefix(name, Prefix) || reported[name] {
			continue
		}
		meant, ours := intendedName(name, known)
		// With OUTBOXD_TOPIC=$OUTBOX_TOPIC, the value is used after all.
		copied := slices.ContainsFunc(l.levels, func(lv level) bool { return lv.vars[meant] == value })
		if !ours || copied {
			continue
		}
		l.warn(name, "is ignored, because it does not start with OUTBOXD_"+closestMatch(meant))
		reported[name] = true
		if len(reported) == maxUnknown {
			return
		}
	}
}

var toUnderscores = strings.NewReplacer("-", "_", ".", "_")

// intendedName returns the known variable that name misspells, or "". ours reports whether name is meant for outboxd at
// all. OUTBOX_TOPIC gives OUTBOXD_TOPIC and true, outboxd.nonsense gives "" and true, and HOME gives "" and false.
func intendedName(name string, known []string) (meant string, ours bool) {
	name = toUnderscores.Replace(strings.ToUpper(strings.TrimSpace(name)))
	if strings.HasPrefix(name, Prefix) {
		return meantVariable(name, known), true
	}
	for _, candidate := range known {
		prefix, ok := strings.CutSuffix(name, strings.TrimPrefix(candidate, Prefix))
		if ok && levenshtein.ComputeDistance(prefix, Prefix) <= maxPrefixEdits {
			return candidate, true
		}
	}
	return "", false
}

// synonyms rewrite the words that other programs use for a setting. They apply in order, to a name without Prefix.
var synonyms = []struct {
	pattern *regexp.Regexp
	word    string
}{
	{regexp.MustCompile(`(^|_)(DSN|URI|CONNECTION_STRING)(_FILE)?$`), "${1}URL${3}"},
	{regexp.MustCompile(`^(DATABASE_|DB_|PG_|POSTGRES_|POSTGRESQL_|MYSQL_|MARIADB_|)URL`), "SOURCE_URL"},
	{regexp.MustCompile(`^(DATABASE|DB|PG|POSTGRES|POSTGRESQL|MYSQL|MARIADB)_(USER|PASSWORD)`), "SOURCE_${2}"},
	{regexp.MustCompile(`^SOURCE_USERNAME$`), "SOURCE_USER"},
	{regexp.MustCompile(`^KAFKA_(URL|HOSTS?|SERVERS?)$`), "KAFKA_BROKERS"},
	{regexp.MustCompile(`^KAFKA_SSL`), "KAFKA_TLS"},
	{regexp.MustCompile(`^KAFKA_(USERNAME|PASSWORD)`), "KAFKA_SASL_${1}"},
}

// meantVariable returns the known variable that name, which starts with Prefix, stands for. It returns "" if that is
// in doubt, because a user who follows a wrong suggestion changes an unrelated setting.
func meantVariable(name string, known []string) string {
	if len(name) > maxNameBytes {
		return ""
	}
	words := strings.TrimPrefix(name, Prefix)
	for _, s := range synonyms {
		words = s.pattern.ReplaceAllString(words, s.word)
	}
	for _, rewritten := range []string{words, "KAFKA_" + words, strings.TrimPrefix(words, "KAFKA_")} {
		if slices.Contains(known, Prefix+rewritten) {
			return Prefix + rewritten
		}
	}

	misspelled := slices.DeleteFunc(slices.Clone(known), func(candidate string) bool {
		return !isTypo(name, candidate)
	})
	nearest, _ := Nearest(name, misspelled)
	return nearest
}

// A typo changes at most maxTypoEdits letters, and one in every lettersPerEdit.
const (
	maxTypoEdits   = 3
	lettersPerEdit = 3
)

// isTypo reports whether name misspells candidate. The words that both begin or end with do not count, or else
// SOURCE_SSL would pass for SOURCE_URL.
func isTypo(name, candidate string) bool {
	a := strings.Split(name, "_")
	b := strings.Split(candidate, "_")
	for min(len(a), len(b)) > 0 && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	for min(len(a), len(b)) > 0 && a[len(a)-1] == b[len(b)-1] {
		a, b = a[:len(a)-1], b[:len(b)-1]
	}
	written := strings.Join(a, "")
	correct := strings.Join(b, "")
	allowed := min(maxTypoEdits, max(len(written), len(correct))/lettersPerEdit)
	return levenshtein.ComputeDistance(written, correct) <= allowed || swapsNeighbors(written, correct)
}

// swapsNeighbors reports whether exchanging two adjacent letters of a yields b.
func swapsNeighbors(a, b string) bool {
	for i := 1; i < len(a); i++ {
		swapped := []byte(a)
		swapped[i-1], swapped[i] = swapped[i], swapped[i-1]
		if string(swapped) == b {
			return true
		}
	}
	return false
}

// Nearest returns the candidate that the fewest edits turn name into, and their number.
// It returns "" if no candidate has anything in common with name.
func Nearest(name string, candidates []string) (nearest string, edits int) {
	edits = utf8.RuneCountInString(name)
	if len(name) > maxNameBytes {
		return "", edits
	}
	for _, candidate := range candidates {
		if d := levenshtein.ComputeDistance(name, candidate); d < edits {
			nearest = candidate
			edits = d
		}
	}
	return nearest, edits
}

// Kubernetes injects variables, called service links, into a pod for each Service in its namespace. If the Service's
// name begins with outboxd, they have our prefix, and must not be reported as unknown:
//
//	OUTBOXD_SERVICE_HOST=10.0.0.7                linkHost
//	OUTBOXD_SERVICE_PORT[_NAME]=8080             linkPort
//	OUTBOXD_PORT=tcp://10.0.0.7:8080             linkURL
//	OUTBOXD_PORT_8080_TCP=tcp://10.0.0.7:8080    linkProto, also with the suffixes _PROTO, _PORT and _ADDR
var (
	linkHost  = regexp.MustCompile(`^OUTBOXD(_[A-Z0-9_]+)?_SERVICE_HOST$`)
	linkPort  = regexp.MustCompile(`^(OUTBOXD(?:_[A-Z0-9_]+?)?)_SERVICE_PORT(_[A-Z0-9_]+)?$`)
	linkURL   = regexp.MustCompile(`^OUTBOXD(_[A-Z0-9_]+)?_PORT$`)
	linkProto = regexp.MustCompile(`^(OUTBOXD(?:_[A-Z0-9_]+)?_PORT_([0-9]+)_(TCP|UDP|SCTP))(?:_(PROTO|PORT|ADDR))?$`)
)

// isServiceLink reports whether Kubernetes injected the variable. It checks the value too, so that a mistyped setting
// with a similar name is still reported.
func isServiceLink(name string, vars map[string]string) bool {
	value := vars[name]
	if linkHost.MatchString(name) && isIP(value) {
		return true
	}
	if linkURL.MatchString(name) && isLinkURL(value, "", "") {
		return true
	}
	if m := linkPort.FindStringSubmatch(name); m != nil {
		service := m[1]
		return isPort(value) && isIP(vars[service+"_SERVICE_HOST"])
	}

	m := linkProto.FindStringSubmatch(name)
	if m == nil {
		return false
	}
	base, port, proto := m[1], m[2], strings.ToLower(m[3]) // base has no suffix, as in OUTBOXD_PORT_8080_TCP
	if !isLinkURL(vars[base], proto, port) {
		return false
	}
	switch suffix := m[4]; suffix {
	case "PROTO":
		return value == proto
	case "PORT":
		return value == port
	case "ADDR":
		return isIP(value)
	}
	return true // base itself
}

func isIP(s string) bool {
	_, err := netip.ParseAddr(s)
	return err == nil
}

// isLinkURL reports whether s is PROTO://IP:PORT. An empty proto or port matches any.
func isLinkURL(s, proto, port string) bool {
	scheme, rest, ok := strings.Cut(s, "://")
	if !ok || !slices.Contains([]string{"tcp", "udp", "sctp"}, scheme) {
		return false
	}
	if proto != "" && scheme != proto {
		return false
	}
	addrPort, err := netip.ParseAddrPort(rest)
	if err != nil {
		return false
	}
	return port == "" || strconv.Itoa(int(addrPort.Port())) == port
}
