package schemaregistry

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

var errHasRule = errors.New("outboxd does not run rules")

// ruleSet is the part of a data contract that a serializer runs. Only consumers run migration rules.
type ruleSet struct {
	DomainRules   []rule `json:"domainRules"`
	EncodingRules []rule `json:"encodingRules"`
	EnableAt      string `json:"enableAt"`
}

type rule struct {
	Name     string `json:"name"`
	Kind     string `json:"kind"` // empty: TRANSFORM
	Mode     string `json:"mode"` // empty: WRITEREAD
	Type     string `json:"type"`
	Disabled bool   `json:"disabled"`
}

// check returns an *unusableError if consumers expect records that a rule has transformed. That includes rules for a
// gateway, because outboxd cannot tell whether its records pass through one.
func (s ruleSet) check() error {
	if s.EnableAt == "NONE" {
		return nil
	}
	for _, r := range slices.Concat(s.DomainRules, s.EncodingRules) {
		transformsWrites := r.Kind != "CONDITION" && r.Mode != "READ"
		if !r.Disabled && (transformsWrites || strings.HasPrefix(r.Type, "ENCRYPT")) {
			return &unusableError{fmt.Errorf("its rule %.64q of type %.64q transforms the data, and %w", r.Name, r.Type, errHasRule)}
		}
	}
	return nil
}
