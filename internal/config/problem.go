package config

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/outboxd/outboxd/fault"
)

// Problem describes one invalid or missing setting.
type Problem struct {
	Name     string `json:"name"`            // the variable, as it was set
	Value    string `json:"value,omitempty"` // masked
	Reason   string `json:"reason"`          // what is wrong with it
	Expected string `json:"legal,omitempty"` // the accepted values
}

func (p Problem) String() string {
	s := p.Name
	if p.Value != "" {
		s += "=" + quote(p.Value) + ":"
	}
	if strings.HasPrefix(p.Reason, p.Name+" ") { // the reason is a whole sentence
		s = p.Reason
	} else {
		s += " " + p.Reason
	}
	if p.Expected != "" {
		s += " (expected: " + p.Expected + ")"
	}
	return s
}

// quote quotes s and truncates it to keep the log line readable.
func quote(s string) string {
	const limit = 80
	if r := []rune(s); len(r) > limit {
		return strconv.Quote(string(r[:limit])) + "…"
	}
	return strconv.Quote(s)
}

// SettingErrors lists every problem that Load found.
type SettingErrors []Problem

func (ps SettingErrors) Error() string {
	lines := make([]string, len(ps))
	for i, p := range ps {
		lines[i] = p.String()
	}
	return strings.Join(lines, "; ")
}

// fault returns an error that is both ps and a *fault.Error with a line for each problem, or nil if ps is empty.
func (ps SettingErrors) fault() error {
	if len(ps) == 0 {
		return nil
	}
	found := "1 setting is invalid"
	if len(ps) > 1 {
		found = fmt.Sprintf("%d settings are invalid", len(ps))
	}
	var lines fault.Advice
	for _, p := range ps {
		lines = fault.Join(lines, fault.Detail("%s.", p))
	}
	f := fault.New(fault.CodeConfig, fault.ExitConfig, nil, found, lines,
		fault.Do("Correct the listed settings."),
		fault.Run("This command shows the value and origin of every variable:", "outboxd config"))
	return loadError{fault: f, problems: ps}
}

// loadError has the problems beside the fault. As its cause, they would be shown a second time.
type loadError struct {
	fault    *fault.Error
	problems SettingErrors
}

func (e loadError) Error() string   { return e.fault.Error() }
func (e loadError) Unwrap() []error { return []error{e.fault, e.problems} }

// Warning describes a setting that is suspect but does not prevent startup.
type Warning struct {
	Name string `json:"name"`
	Text string `json:"text"`
}
