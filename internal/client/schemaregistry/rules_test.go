package schemaregistry

import (
	"fmt"
	"net/http"
	"testing"
)

// serveRules gives a version of subject "s" the field a and a rule set, of which the fake would drop a part.
func (r *rig) serveRules(version, ruleSet string) {
	r.Intercept(func(w http.ResponseWriter, req *http.Request) bool {
		if req.URL.Path != "/subjects/s/versions/"+version {
			return false
		}
		_, _ = fmt.Fprintf(w, `{"id":2,"version":2,"schema":%q,"ruleSet":{%s}}`, record("a").Schema, ruleSet)
		return true
	})
}

func TestRulesThatTransformWrittenDataAreRefused(t *testing.T) {
	const refused, published = "bad_schema: …outboxd does not run rules", "000000000202"
	for ruleSet, want := range map[string]string{
		`"encodingRules":[{"kind":"TRANSFORM","mode":"WRITEREAD","type":"ENCRYPT_PAYLOAD"}]`: refused,
		`"encodingRules":[{"type":"ENCRYPT_PAYLOAD","disabled":true}]`:                       published,
		`"encodingRules":[{"type":"ENCRYPT_PAYLOAD"}],"enableAt":"NONE"`:                     published,
		`"domainRules":[{"type":"ENCRYPT"}],"enableAt":"GATEWAY"`:                            refused,
		`"domainRules":[{"type":"ENCRYPT","mode":"READ"}]`:                                   refused,
		`"domainRules":[{"kind":"TRANSFORM","mode":"WRITE","type":"CEL_FIELD"}]`:             refused,
		`"domainRules":[{"type":"CUSTOM"}]`:                                                  refused,
		`"domainRules":[{"kind":"NEW","mode":"NEW"}]`:                                        refused,
		`"domainRules":[{"kind":"TRANSFORM","mode":"READ","type":"CEL_FIELD"}]`:              published,
		`"domainRules":[{"kind":"CONDITION","mode":"WRITE","type":"CEL"}]`:                   published,
		`"migrationRules":[{"kind":"TRANSFORM","mode":"UPGRADE","type":"JSONATA"}]`:          published,
	} {
		t.Run(ruleSet, func(t *testing.T) {
			r := newRig(t, Options{})
			r.register("s", record("a"))
			r.serveRules("latest", ruleSet)
			r.expect(`{"a":1}`, want)
		})
	}
}

func TestFallbackDoesNotBypassARule(t *testing.T) {
	r := newRig(t, Options{EarlierVersions: true})
	for _, field := range []string{"a", "replaced", "b"} {
		r.register("s", record(field))
	}
	r.serveRules("2", `"domainRules":[{"type":"ENCRYPT"}]`)
	r.expect(`{"a":1}`, "schema_mismatch: …")
}
