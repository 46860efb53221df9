package debezium

import "strings"

// credentialStandIn is valid for every variable that setCredential sets, including a list of SASL extensions.
const credentialStandIn = "name=value"

// importCredential sets OUTBOXD_name to the value of option, which is not trimmed.
// advice tells the operator which variables to set if the value is a placeholder.
func (i *Import) importCredential(name, option, advice string) {
	value, open := i.lookup(option)
	i.setCredential(name, value, option, open, advice)
}

// setCredential sets OUTBOXD_name to value, which is all or part of option. A placeholder is not an
// error, because credentials are usually supplied separately. It is not quoted, because it may have a default.
func (i *Import) setCredential(name, value, option string, open []placeholder, advice string) {
	i.used[option] = true
	for _, p := range open {
		if !strings.Contains(value, p.text) {
			continue
		}
		i.deferSetting(name, credentialStandIn)
		if i.resolver == nil {
			i.ignoreAndWarn(option, "is a reference, which outboxd does not resolve: "+advice)
		} else {
			i.ignoreAndWarn(option, "is a reference that could not be resolved: "+advice)
		}
		return
	}
	if strings.ContainsAny(value, "\r\n\x00") {
		i.reject(option, "has more than one line")
		return
	}
	i.set(name, value, option)
}
