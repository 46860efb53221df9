package tenant

import (
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/source"
)

func selector(list string) *Selector {
	var names []source.TableName
	for text := range strings.SplitSeq(list, ",") {
		names = append(names, Split(strings.ReplaceAll(text, "*", Wildcard)))
	}
	_, s := Select(names)
	return s
}

func TestSelector(t *testing.T) {
	for list, tables := range map[string]struct{ tenants, others string }{
		"t_*.outbox":            {"t_1.outbox t_.outbox t_example.com.outbox", "t.outbox xt_1.outbox t_1.outbox2 T_1.outbox"},
		"t_*.outbox,t_1.outbox": {"t_2.outbox", "t_1.outbox"},
		"ab*ba":                 {"s.abba x.ab_ba", "s.aba"},
		"s.a*b*b":               {"s.abb s.axbxbxb", "s.ab"},
		"s.*outbox*":            {"s.outbox s.outbox_new", "s._outbox_gho s._outbox_ghc s._outbox_20260101_del s.__outbox_new s._outbox_old"},
		"s.outbox":              {"", "s.outbox"},
	} {
		for want, names := range map[bool]string{true: tables.tenants, false: tables.others} {
			for name := range strings.FieldsSeq(names) {
				if got := selector(list).Has(Split(name)); got != want {
					t.Errorf("%s has %s: %t", list, name, got)
				}
			}
		}
	}
	if !selector("T_*.Outbox").IgnoringCase(true).Has(Split("t_1.outbox")) {
		t.Error("case is not ignored")
	}
}

func TestStoredPatterns(t *testing.T) {
	const stored = "a_*/outbox,/b%25*"
	s := selector("a_*.outbox,b%*")
	if got := s.Encode(); got != stored {
		t.Errorf("encoded as %s", got)
	}
	if got := s.Like(); !slices.Equal(got, []source.TableName{{"a!_%", "outbox"}, {"%", "b!%%"}}) {
		t.Errorf("LIKE patterns: %v", got)
	}
	followed := selector("c_*.outbox,a_*.outbox").Within(stored)
	if !followed.Has(Split("a_1.outbox")) || followed.Has(Split("c_1.outbox")) || s.Within("") != nil {
		t.Errorf("follows %s", followed.Encode())
	}
}
