package debezium

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/internal/config"
)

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
