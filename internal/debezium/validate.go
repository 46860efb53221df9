package debezium

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/internal/config"
)

// validate loads the settings as outboxd run would, and reports each problem under the options that caused it.
func (i *Import) validate() {
	var entries []string
	for _, s := range slices.Concat(i.deferred, i.Settings) {
		entries = append(entries, s.Name+"="+s.Value)
	}
	_, _, err := config.Load(nil, entries...)
	var problems config.SettingErrors
	if !errors.As(err, &problems) {
		return
	}
	incomplete := len(i.Unsupported) > 0
	for _, p := range problems {
		from := slices.DeleteFunc(slices.Clone(i.origins[p.Name]), func(option string) bool { return !i.has(option) })
		if incomplete && (len(from) == 0 || slices.ContainsFunc(i.origins[p.Name], i.isRejected)) {
			continue // follows from an option that is already reported
		}
		i.reject(cmp.Or(strings.Join(from, ", "), "the configuration"), "gives an invalid setting: "+p.String())
	}
}
