package config

// Nearest returns the candidate that the fewest edits turn name into, and their number.
// It returns "" if no candidate has anything in common with name.
func Nearest(name string, candidates []string) (nearest string, edits int) {
	edits = len(name)
	if len(name) > maxNameBytes {
		return "", edits
	}
	for _, candidate := range candidates {
		if d := editDistance(name, candidate); d < edits {
			nearest, edits = candidate, d
		}
	}
	return nearest, edits
}
