package config

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/internal/base/boundedfile"
	"github.com/outboxd/outboxd/transform"
)

const fileSuffix = "_FILE"

// Value is a variable's effective value, safe to display.
type Value struct {
	Name   string `json:"name"`
	Value  string `json:"value"`  // masked; empty: none
	Origin string `json:"origin"` // default, environment, env-file, file:PATH, preset:NAME, derived
	Unset  string `json:"unset,omitempty"`
}

// Values returns every variable in the order of Variables, with secrets masked.
func (c *Config) Values() []Value { return c.values }

// IsDefault reports whether a variable has its default because it is not set.
func (c *Config) IsDefault(name string) bool {
	return slices.ContainsFunc(c.values, func(v Value) bool { return v.Name == name && v.Origin == "default" })
}

// IsSet reports whether the user has given a variable a value, even if that is its default.
func (c *Config) IsSet(name string) bool {
	return slices.ContainsFunc(c.values, func(v Value) bool {
		return v.Name == name && v.Origin != "default" && v.Origin != "derived" && !strings.HasPrefix(v.Origin, presetOrigin)
	})
}

// Load builds a Config from the KEY=VALUE entries of the environment and of an optional env file; the environment takes
// precedence. The error is a *fault.Error that lists every problem. The Config is never nil, but after an error it is
// suitable only for display.
func Load(environ []string, envFile ...string) (*Config, []Warning, error) {
	l := loader{
		c:        &Config{},
		vars:     Variables(),
		levels:   []level{{"environment", environmentVars(environ)}, {"env-file", prefixedVars(envFile)}},
		settings: map[string]setting{},
	}
	for i := range l.vars {
		l.load(&l.vars[i])
	}
	l.vars = append(l.vars, l.loadTableOverrides()...)

	// Each value is parsed. The remaining steps relate variables to each other, and add to the problems in this order.
	l.checkRouting()
	l.checkRequired()
	l.checkSourceType()
	l.derive()
	l.deriveAWS(environ)
	l.checkDatabaseTrust(environ)
	l.checkExactlyOnce()
	l.checkDeadLetter()
	l.checkRecovery()
	l.checkMaintenance()
	l.checkFilters()
	l.checkTokens()
	l.checkSecurity()
	l.checkRegistry()
	l.checkValues()
	l.checkUnknown()
	l.checkPrefixes(slices.Concat(environ, envFile))
	l.c.Remembered = transform.NewMemory(l.c.patternOf)
	return l.c, l.warnings, l.problems.fault()
}

// LoadLenient is Load for a command that publishes nothing for good. It only warns of a value that would make a snapshot
// or a recovery publish the wrong rows.
func LoadLenient(environ []string, envFile ...string) (*Config, []Warning, error) {
	c, warnings, err := Load(environ, envFile...)
	all, _ := errors.AsType[SettingErrors](err)
	var problems SettingErrors
	for _, p := range all {
		if p.Reason == errSQLString.Error() {
			warnings = append(warnings, Warning{Name: p.Name, Text: p.Reason})
		} else {
			problems = append(problems, p)
		}
	}
	return c, warnings, problems.fault()
}

// LoadKafka is Load for a command that uses only Kafka: it requires the brokers, but no source.
func LoadKafka(environ []string, envFile ...string) (*Config, []Warning, error) {
	c, warnings, err := LoadLenient(environ, envFile...)
	problems, _ := errors.AsType[SettingErrors](err)
	problems = withoutMissing(problems, "OUTBOXD_SOURCE_URL")
	if len(c.Kafka.Brokers) == 0 && len(problems) == 0 {
		problems = SettingErrors{
			{Name: kafkaBrokers, Reason: "is required", Expected: definition(Variables(), kafkaBrokers).expected},
		}
	}

	// The default topic of exactly-once delivery ends in the connector's name, which is empty without a source.
	if c.Checkpoint.Topic == DefaultCheckpointTopic+"." {
		c.Checkpoint.Topic = ""
	}
	return c, warnings, problems.fault()
}

// LoadClient is Load for a command that only talks to a running instance: it requires neither a source nor brokers.
func LoadClient(environ []string, envFile ...string) (*Config, []Warning, error) {
	c, warnings, err := LoadLenient(environ, envFile...)
	problems, _ := errors.AsType[SettingErrors](err)
	return c, warnings, withoutMissing(problems, "OUTBOXD_SOURCE_URL", "OUTBOXD_KAFKA_BROKERS").fault()
}

// withoutMissing removes the problems which only say that one of the variables is not set.
func withoutMissing(problems SettingErrors, variables ...string) SettingErrors {
	return slices.DeleteFunc(problems, func(p Problem) bool {
		return slices.Contains(variables, p.Name) && strings.HasPrefix(p.Reason, "is required")
	})
}

// A loader accumulates the Config and its problems during Load.
type loader struct {
	c        *Config
	vars     []Variable         // the definitions, including those for each table that has an alias
	levels   []level            // in order of precedence
	settings map[string]setting // by Variable.Name; has neither defaults nor values that failed to parse
	problems SettingErrors
	warnings []Warning
}

// A level is one source of variables: the environment or the env file.
type level struct {
	origin string
	vars   map[string]string
}

// prefixedVars returns the non-empty variables that start with Prefix.
func prefixedVars(environ []string) map[string]string {
	vars := map[string]string{}
	for _, e := range environ {
		name, value, _ := strings.Cut(e, "=")
		if value != "" && strings.HasPrefix(name, Prefix) {
			vars[name] = value
		}
	}
	return vars
}

// environmentVars is prefixedVars for the environment. An env file's values have lost their quotes already.
func environmentVars(environ []string) map[string]string {
	entries := make([]string, len(environ))
	for i, e := range environ {
		name, value, _ := strings.Cut(e, "=")
		entries[i] = name + "=" + WithoutKeptQuotes(name, value)
	}
	return prefixedVars(entries)
}

// A setting is the value supplied for one variable.
type setting struct {
	name   string // the name it was set under, which may be an alias or NAME_FILE
	value  string
	origin string // as in Value
	secret Secret // returns value or, for NAME_FILE, the file's current contents
}

// load sets v from the environment or the env file, or else from the preset, or else from its default.
func (l *loader) load(v *Variable) {
	if given, ok := l.find(v); ok {
		l.apply(l.c, v, given)
		return
	}
	if fromPreset, ok := l.presetSetting(l.c.Preset, v.Name, Prefix); ok {
		l.apply(l.c, v, fromPreset)
		return
	}

	if v.Default != "" {
		// Parsing the documented default keeps the docs and the behavior in sync.
		if err := v.set(l.c, v.Default); err != nil {
			l.rejectValue(v, setting{name: v.Name, value: v.Default}, err)
		}
	}
	l.recordValue(v, setting{value: v.Default, origin: "default"})
}

// apply sets v in c and records the setting.
func (l *loader) apply(c *Config, v *Variable, s setting) {
	l.recordValue(v, s)
	if err := v.set(c, s.value); err != nil {
		l.rejectValue(v, s, err)
		return
	}
	l.settings[v.Name] = s
}

// find looks up v under all its names. Setting two names at the same level is an error, unless they are aliases with
// the same value.
func (l *loader) find(v *Variable) (setting, bool) {
	for _, lv := range l.levels {
		var set []setting
		for _, name := range v.names() {
			if value, ok := lv.vars[name]; ok {
				set = append(set, setting{name: name, value: value, origin: lv.origin, secret: staticSecret(value)})
			}
		}
		if len(set) == 0 {
			continue
		}
		if len(set) > 1 && (v.Secret || set[0].value != set[1].value) {
			l.reject(set[0].name, fmt.Sprintf("and %s are both set", set[1].name), "only one of them")
			return setting{}, false
		}
		s := set[0]
		if v.Secret && s.name == v.Name+fileSuffix {
			return l.readFile(v, s)
		}
		return s, true
	}
	return setting{}, false
}

// lookUp returns the text that was given under exactly this name, whether or not it is valid.
func (l *loader) lookUp(name string) (setting, bool) {
	for _, lv := range l.levels {
		if value := lv.vars[name]; value != "" {
			return setting{name: name, value: value, origin: lv.origin}, true
		}
	}
	return setting{}, false
}

// readFile replaces the path in a NAME_FILE setting with the file's contents. It returns false if that fails.
func (l *loader) readFile(v *Variable, s setting) (setting, bool) {
	s.origin = "file:" + s.value
	s.secret = fileSecret(v.Name, s.value)
	content, err := s.secret()
	if err != nil {
		l.problems = append(l.problems, Problem{
			Name:     s.name,
			Value:    boundedfile.DisplaySecretPath(s.value),
			Reason:   "cannot be used: " + err.Error(),
			Expected: "the path of a file that holds the secret; the secret itself goes in " + v.Name,
		})
		l.settings[v.Name] = s // later checks must still see that the variable is set
		return s, false
	}
	s.value = content
	l.warnOfPadding(v, s)
	return s, true
}

// rejectValue records a problem that shows the masked value.
func (l *loader) rejectValue(v *Variable, s setting, err error) {
	l.problems = append(l.problems, Problem{
		Name:     s.name,
		Value:    mask(v, s.value),
		Reason:   err.Error(),
		Expected: v.expected,
	})
}

// reject records a problem without the variable's value.
func (l *loader) reject(name, reason, expected string) {
	l.problems = append(l.problems, Problem{Name: name, Reason: reason, Expected: expected})
}

func (l *loader) warn(name, text string) {
	l.warnings = append(l.warnings, Warning{Name: name, Text: text})
}

// recordValue adds the variable to those that Config.Values returns.
func (l *loader) recordValue(v *Variable, s setting) {
	value := Value{Name: v.Name, Value: mask(v, s.value), Origin: s.origin}
	if value.Value == "" {
		value.Unset = strings.ReplaceAll(v.Unset, "`", "")
	}
	l.c.values = append(l.c.values, value)
}

func (l *loader) isSet(name string) bool {
	_, ok := l.settings[name]
	return ok
}

// secretOf returns the variable's Secret, or nil if it is not set.
func (l *loader) secretOf(name string) Secret { return l.settings[name].secret }

// givenName returns the name that the variable was set under.
func (l *loader) givenName(name string) string {
	if s, ok := l.settings[name]; ok {
		return s.name
	}
	return name
}

func (l *loader) hasProblem(name string) bool {
	names := definition(l.vars, name).names()
	return slices.ContainsFunc(l.problems, func(p Problem) bool { return slices.Contains(names, p.Name) })
}
