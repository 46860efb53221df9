package debezium

import "strings"

// credentialStandIn is valid for every variable that setCredential sets, including a list of SASL extensions.
const credentialStandIn = "name=value"

// importCredential sets OUTBOXD_name to the value of option, which is not trimmed.
// advice tells the operator which variables to set if the value is a placeholder.
func (tr *translator) importCredential(name, option, advice string) {
	value, open := tr.lookup(option)
	tr.setCredential(name, value, option, open, advice)
}

// setCredential sets OUTBOXD_name to value, which is all or part of option. A placeholder is not an
// error, because credentials are usually supplied separately. It is not quoted, because it may have a default.
func (tr *translator) setCredential(name, value, option string, open []placeholder, advice string) {
	tr.used[option] = true
	for _, p := range open {
		if !strings.Contains(value, p.text) {
			continue
		}
		tr.deferSetting(name, credentialStandIn)
		if tr.resolver == nil {
			tr.ignoreAndWarn(option, "is a reference, which outboxd does not resolve: "+advice)
		} else {
			tr.ignoreAndWarn(option, "is a reference that could not be resolved: "+advice)
		}
		return
	}
	if strings.ContainsAny(value, "\r\n\x00") {
		tr.reject(option, "has more than one line")
		return
	}
	tr.set(name, value, option)
}
