package compat

import (
	"encoding/json"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var variableName = regexp.MustCompile(`^OUTBOXD_[A-Z0-9_]*[A-Z0-9]$`)

// findVariables records the variables that `outboxd config` lists, and the other spellings that it
// reads: NAME_FILE for secrets, per-table variables, and synonyms.
func findVariables(t *testing.T, found entries, bin binary, src *module) {
	t.Helper()
	type variable struct{ Name, Value, Origin string }
	config := func(env ...string) (all []variable) {
		r := bin.run(t, env, "config", "--json") // prints the list even for an invalid configuration
		if err := json.Unmarshal([]byte(r.stdout), &all); err != nil {
			t.Fatalf("config --json: %v\n%s", err, r.stderr)
		}
		return all
	}
	const marker = "127.0.0.1:1"
	secret := tempFile(t, "secret")
	listed := entries{}
	var files, perTable []string
	for _, v := range config() {
		listed[v.Name] = true
		found.add("variable %s", v.Name)
		files = append(files, v.Name+"_FILE="+secret)
		perTable = append(perTable, strings.Replace(v.Name, "OUTBOXD_", "OUTBOXD_TABLE_ALIAS_", 1)+"="+marker)
	}
	for _, v := range config(files...) {
		if v.Origin == "file:"+secret {
			found.add("variable %s_FILE", v.Name)
		}
	}
	for _, v := range config(offline(append(perTable, "OUTBOXD_TABLES=alias=outbox")...)...) {
		found.add("variable %s", v.Name)
	}
	for _, name := range src.literals(variableName).without(listed) {
		if slices.ContainsFunc(config(name+"="+marker), func(v variable) bool { return v.Origin == "environment" }) {
			found.add("variable %s", name)
		}
	}
}
