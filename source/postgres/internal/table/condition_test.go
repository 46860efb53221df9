package table

import (
	"testing"

	"github.com/outboxd/outboxd/source/snapshot"
)

func TestKeysetConditions(t *testing.T) {
	t.Parallel()
	unread := snapshot.Table{Order: []string{"a"}, Through: []string{"9"}}
	resumed := snapshot.Table{Order: []string{"a", "b"}, After: []string{"1", "it's"}, Through: []string{"9", "z"}}
	for _, c := range []struct{ name, got, want string }{
		{"from the start", Remaining(unread, ""), "((a)) <= ('9')"},
		{"resumed", Remaining(resumed, "c -- one"), "((a), (b)) <= ('9', 'z') AND ((a), (b)) > ('1', 'it''s') AND (c -- one\n)"},
		{"next page", After([]string{"a", "ctid"}, []string{"it's", "(0,1)"}), "a >= 'it''s' AND (a, ctid) > ('it''s', '(0,1)')"},
	} {
		if c.got != c.want {
			t.Errorf("%s:\n%s, want\n%s", c.name, c.got, c.want)
		}
	}
}
