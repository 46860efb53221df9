package debezium

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/internal/config"
)

// set adds the setting OUTBOXD_name, unless value is empty. from lists the options that the value is derived from.
func (tr *translator) set(name, value string, from ...string) {
	if value == "" {
		return
	}
	s := Setting{config.Prefix + name, value}
	tr.result.origins[s.Name] = from
	if tr.anyUnresolved(from) {
		tr.result.carried = append(tr.result.carried, s)
	} else {
		tr.result.Settings = append(tr.result.Settings, s)
	}
}

// copyOption sets OUTBOXD_name to the value of option.
func (tr *translator) copyOption(name, option, fallback string) {
	tr.set(name, tr.take(option, fallback), option)
}

// deferSetting leaves a required variable for the operator to set. Validation uses standIn as its value.
func (tr *translator) deferSetting(name, standIn string) {
	tr.deferred = append(tr.deferred, Setting{config.Prefix + name, standIn})
}

// credentialStandIn is valid for every variable that setCredential sets, including a list of SASL extensions.
const credentialStandIn = "name=value"

// importCredential sets OUTBOXD_name to the value of option, which is not trimmed.
// advice tells the operator which variables to set if the value is a placeholder.
func (tr *translator) importCredential(name, option, advice string) {
	value, open := tr.lookup(option)
	tr.setCredential(name, value, option, open, advice)
}

// setCredential sets OUTBOXD_name to value, which is all or part of option. A placeholder is not an
// error, because credentials are usually supplied separately. It is not quoted, because it may have a default.
func (tr *translator) setCredential(name, value, option string, open []placeholder, advice string) {
	tr.used[option] = true
	for _, p := range open {
		if !strings.Contains(value, p.text) {
			continue
		}
		tr.deferSetting(name, credentialStandIn)
		if tr.resolver == nil {
			tr.ignoreAndWarn(option, "is a reference, which outboxd does not resolve: "+advice)
		} else {
			tr.ignoreAndWarn(option, "is a reference that could not be resolved: "+advice)
		}
		return
	}
	if strings.ContainsAny(value, "\r\n\x00") {
		tr.reject(option, "has more than one line")
		return
	}
	tr.set(name, value, option)
}

// validate loads the settings as outboxd run would, and reports each problem under the options that caused it.
func (tr *translator) validate() {
	var entries []string
	for _, s := range slices.Concat(tr.deferred, tr.result.Settings) {
		entries = append(entries, s.Name+"="+s.Value)
	}
	_, _, err := config.Load(nil, entries...)
	var problems config.SettingErrors
	if !errors.As(err, &problems) {
		return
	}
	incomplete := len(tr.Unsupported) > 0
	for _, p := range problems {
		from := slices.DeleteFunc(slices.Clone(tr.result.origins[p.Name]), func(option string) bool { return !tr.has(option) })
		if incomplete && (len(from) == 0 || slices.ContainsFunc(tr.result.origins[p.Name], tr.isRejected)) {
			continue // follows from an option that is already reported
		}
		tr.reject(cmp.Or(strings.Join(from, ", "), "the configuration"), "gives an invalid setting: "+p.String())
	}
}
