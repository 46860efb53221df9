package connectconfig

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/internal/base/cmdline"
)

// The limits that keep a small file from taking minutes or gigabytes. docs/reference/debezium.md lists them.
const (
	maxDepth         = 5   // of files inside one another, such as JSON inside a shell script
	maxNesting       = 200 // within one file, such as that of JSON objects
	maxExpandedBytes = 1 << 20
	maxConfigs       = 1000
	maxOptions       = 2000
	maxOptionBytes   = 256 << 10
	maxVariables     = 200 // in one option
)

var seeLimits = " (see " + cmdline.Manual("reference/debezium.md#limits") + ")"

var (
	errNesting   = LimitError("levels of nesting", maxNesting)
	errExpansion = LimitError("MiB of text from YAML aliases and shell variables", maxExpandedBytes>>20)
	errConfigs   = LimitError("connectors and workers", maxConfigs)
	errOptions   = LimitError("options", maxOptions)
)

// LimitError reports an input that exceeds a documented limit.
func LimitError(what string, limit int) error {
	return fmt.Errorf("the input exceeds the limit of %d %s%s", limit, what, seeLimits)
}

func (r *reader) checkLimits() error {
	configs := slices.Concat(r.connectors, r.workers)
	switch {
	case r.expanded > maxExpandedBytes:
		return errExpansion
	case len(configs) > maxConfigs:
		return errConfigs
	}
	for _, c := range configs {
		if len(c.Options)+len(c.Stray) > maxOptions {
			return errOptions
		}
		for _, option := range slices.Sorted(maps.Keys(c.Options)) {
			text := option + c.Options[option]
			switch {
			case len(text) > maxOptionBytes:
				return LimitError(fmt.Sprintf("KiB in option %.80q", option), maxOptionBytes>>10)
			case strings.Count(text, string(sentinelStart)) > maxVariables:
				return LimitError(fmt.Sprintf("variables in option %.80q", option), maxVariables)
			}
		}
	}
	return nil
}

// nestsDeeper reports whether objects and lists are nested in a decoded document more than the given levels deep.
func nestsDeeper(value any, levels int) bool {
	children, _ := value.([]any) // nil unless value is a list
	if o := asObject(value); o != nil {
		children = slices.Collect(maps.Values(o))
	}
	return levels < 0 || slices.ContainsFunc(children, func(child any) bool { return nestsDeeper(child, levels-1) })
}
