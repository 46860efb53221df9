package sqltext

import "testing"

func TestBalanced(t *testing.T) {
	t.Parallel()
	for expression, want := range map[string]bool{
		"": true, "(a OR b) AND c IN (1)": true, `a = ')' AND b = '' AND c = '\'('`: true, "a -- )": true, "`)` /* ( */": true,
		"a) OR (b": false, "(a": false, "a /*! ) OR ( */ b": false,
	} {
		if Balanced(expression) != want {
			t.Errorf("%q: want %t", expression, want)
		}
	}
}
