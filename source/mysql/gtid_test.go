package mysql

import "testing"

func TestOwnedGTIDs(t *testing.T) {
	t.Parallel()
	const a, b = "dcd4f46f-0053-11f2-af95-02fc00000001", "87654321-0053-11f2-af95-02fc00000001"
	for owned, want := range map[string]string{
		"":                            "",
		a + ":2#20:1#19":              a + ":2:1",
		a + ":1#22" + b + ":7#23":     a + ":1," + b + ":7",
		a + ":1#22" + a + ":tag:1#23": a + ":1," + a + ":tag:1",
		a + ":1#22,\n" + b + ":7#23":  a + ":1," + b + ":7",
	} {
		if got := ownedGTIDs(owned); got != want {
			t.Errorf("ownedGTIDs(%q) = %q, want %q", owned, got, want)
		}
	}
}
