package debezium

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// importSecurity imports the TLS and SASL settings of a Kafka client. The connector inherits an option that it does not
// set from the worker, whose configuration the import may not have.
func (tr *translator) importSecurity(c client) {
	option := tr.clientOption(c, "security.protocol")
	protocol := tr.takeChoice(option, "PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL")
	// A missing protocol means PLAINTEXT only if the worker's settings are known. They are for Debezium Server, which
	// has no worker, and if the worker's file names the brokers. The file of a managed service omits both settings.
	workerIsKnown := tr.server || tr.has(workerPrefix+"bootstrap.servers")
	if !tr.has(option) && !workerIsKnown {
		tr.reportUnknownProtocol(option)
	}

	tls := strings.HasSuffix(protocol, "SSL")
	if tls {
		tr.set("KAFKA_TLS", "on", option)
		tr.importTLS(c)
	}
	if strings.HasPrefix(protocol, "SASL") {
		mechanism := tr.importSASL(c)
		sendsSecret := mechanism == "PLAIN" || mechanism == "OAUTHBEARER"
		if sendsSecret && !tls {
			tr.set("KAFKA_ALLOW_PLAINTEXT", "true", option)
			tr.warn(option, "sends the credentials without TLS, so OUTBOXD_KAFKA_ALLOW_PLAINTEXT is set")
		}
	}
}

// reportUnknownProtocol keeps the import from dropping TLS and SASL silently when only the worker knows about them.
func (tr *translator) reportUnknownProtocol(option string) {
	advice := "pass the worker's configuration with --worker-config FILE, or its protocol, such as " + setFlag("security.protocol", "SASL_SSL")
	if tr.hasWorker {
		advice = "pass the protocol, which its file does not show, such as " + setFlag("security.protocol", "SASL_SSL")
	}
	given := slices.Concat(tr.withPrefix(producerOverride+"sasl."), tr.withPrefix(producerOverride+"ssl."))
	if len(given) > 0 {
		tr.rejectf(option, "is inherited from the worker, and decides whether %s applies: %s", given[0], advice)
		return
	}
	tr.warnf(option, "is not set, so outboxd connects without TLS or SASL: if the worker uses them, %s", advice)
}

// importTLS imports the certificates of a Kafka client.
func (tr *translator) importTLS(c client) {
	option := func(property string) string { return tr.clientOption(c, "ssl."+property) }
	const exportCA = "`keytool -list -rfc -keystore STORE >truststore.pem`"
	if file := tr.pemStore(c, "truststore", "certificates", exportCA); file != "" {
		tr.set("KAFKA_TLS_CA_FILE", file, option("truststore.location"))
	}

	const export = "`openssl pkcs12 -in STORE -nodes -out keystore.pem` (convert JKS to PKCS12 first, with `keytool -importkeystore`)"
	if file := tr.pemStore(c, "keystore", "key", export); file != "" {
		tr.set("KAFKA_TLS_CERT_FILE", file, option("keystore.location"))
		tr.set("KAFKA_TLS_KEY_FILE", file, option("keystore.location"))
		if tr.has(option("key.password")) {
			tr.ignoreAndWarn(option("key.password"), "outboxd needs the key in OUTBOXD_KAFKA_TLS_KEY_FILE without a passphrase")
		}
	}

	verify := option("endpoint.identification.algorithm")
	if _, present := tr.options[verify]; present && !tr.has(verify) { // an empty value turns the verification off
		tr.ignoreAndWarn(verify, "outboxd always verifies the brokers' host names: if their certificates have another name, set OUTBOXD_KAFKA_TLS_SERVER_NAME")
	}
}

// pemStore returns the path of a trust store or key store in PEM format, or "". inline is the property that can hold
// the store's content, and export is the command that converts a Java store.
func (tr *translator) pemStore(c client, store, inline, export string) string {
	option := func(property string) string { return tr.clientOption(c, "ssl."+store+"."+property) }
	location := option("location")
	flag := setFlag("ssl."+store+".location", store+".pem")
	path := tr.take(location, "")
	hasPEMName := strings.HasSuffix(path, ".pem") || strings.HasSuffix(path, ".crt")
	switch {
	case path == "" && tr.has(option(inline)):
		tr.rejectf(option(inline), "is not a file, which outboxd needs: save the %s's PEM content in one file and pass %s", store, flag)
	case path == "": // there is no such store
	case tr.is(option("type"), "pem") || hasPEMName:
		return path
	default:
		tr.rejectf(location, "is a Java key store, which outboxd cannot read: export it with %s and pass %s, or %s to connect without it",
			export, flag, setFlag("ssl."+store+".location", ""))
	}
	return ""
}

// importSASL imports the SASL mechanism, which it returns, and the credentials.
func (tr *translator) importSASL(c client) string {
	option := tr.clientOption(c, "sasl.mechanism")
	mechanism := strings.ToUpper(tr.take(option, "GSSAPI"))
	login := tr.takeLogin(tr.clientOption(c, "sasl.jaas.config"))
	handler := tr.peek(tr.clientOption(c, "sasl.login.callback.handler.class"))

	switch {
	case slices.Contains([]string{"PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"}, mechanism):
		const advice = "set OUTBOXD_KAFKA_SASL_USERNAME, and OUTBOXD_KAFKA_SASL_PASSWORD or OUTBOXD_KAFKA_SASL_PASSWORD_FILE"
		tr.set("KAFKA_SASL_MECHANISM", mechanism, option)
		tr.importLogin(login, "KAFKA_SASL_USERNAME", advice, "username")
		tr.importLogin(login, "KAFKA_SASL_PASSWORD", advice, "password")
	case mechanism == "AWS_MSK_IAM" || strings.HasPrefix(handler, "software.amazon.msk."):
		tr.set("KAFKA_SASL_MECHANISM", "AWS_MSK_IAM", option)
		if login.values["awsRoleArn"] != "" || login.values["awsProfileName"] != "" {
			tr.warn(login.option, "selects an AWS role or profile, but outboxd uses the default AWS credentials: give it that role, or set AWS_PROFILE")
		}
	case mechanism == "OAUTHBEARER":
		tr.set("KAFKA_SASL_MECHANISM", mechanism, option)
		tr.importOAuth(c, login)
	default:
		tr.rejectf(option, "is %s, but outboxd supports PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER and AWS_MSK_IAM", mechanism)
	}
	return mechanism
}

// importOAuth imports the client credentials grant, as Kafka's or Strimzi's login handler configures it.
func (tr *translator) importOAuth(c client, login login) {
	option := tr.clientOption(c, "sasl.oauthbearer.token.endpoint.url")
	endpoint := tr.take(option, "")
	if endpoint == "" && len(login.remaining) == 0 { // Strimzi has it in the login, usable if that is fully resolved
		option = login.option
		endpoint = login.values["oauth.token.endpoint.uri"]
	}
	if path, isFile := strings.CutPrefix(endpoint, "file:"); isFile {
		tr.set("KAFKA_SASL_OAUTH_TOKEN_FILE", strings.TrimPrefix(path, "//"), option)
		return
	}
	if endpoint == "" {
		const standIn = "token" // lets validation pass until the operator sets the variable
		tr.deferSetting("KAFKA_SASL_OAUTH_TOKEN_FILE", standIn)
		tr.warn(login.option, "has no usable token endpoint: set OUTBOXD_KAFKA_SASL_OAUTH_TOKEN_URL and the client's credentials, or OUTBOXD_KAFKA_SASL_OAUTH_TOKEN_FILE")
		return
	}

	const advice = "set OUTBOXD_KAFKA_SASL_OAUTH_CLIENT_ID, _CLIENT_SECRET and, if needed, _SCOPE and _EXTENSIONS"
	tr.set("KAFKA_SASL_OAUTH_TOKEN_URL", endpoint, option)
	tr.importLogin(login, "KAFKA_SASL_OAUTH_CLIENT_ID", advice, "clientId", "oauth.client.id")
	tr.importLogin(login, "KAFKA_SASL_OAUTH_CLIENT_SECRET", advice, "clientSecret", "oauth.client.secret")
	scope := cmp.Or(login.values["scope"], login.values["oauth.scope"])
	tr.setCredential("KAFKA_SASL_OAUTH_SCOPE", scope, login.option, login.remaining, advice)

	var extensions []string
	for _, key := range slices.Sorted(maps.Keys(login.values)) {
		if name, ok := strings.CutPrefix(key, "extension_"); ok {
			extensions = append(extensions, name+"="+login.values[key])
		}
	}
	tr.setCredential("KAFKA_SASL_OAUTH_EXTENSIONS", strings.Join(extensions, ","), login.option, login.remaining, advice)
}

// A login is the parsed value of sasl.jaas.config, such as
//
//	org.apache.kafka.common.security.plain.PlainLoginModule required username="app" password="secret";
type login struct {
	option    string
	values    map[string]string
	remaining []placeholder // those that are not resolved
}

// jaasPlaceholder stands for any placeholder while a login is parsed.
const jaasPlaceholder = "${…}"

var (
	// jaasEntry matches key=value. The groups are the key, and the value in double, single or no quotes.
	// It also matches comments, so that no entry inside them is matched.
	jaasEntry  = regexp.MustCompile(`//.*|/\*(?s:.*?)\*/|([\w.-]+)\s*=\s*(?:"((?:[^"\\]|\\.)*)"|'((?:[^'\\]|\\.)*)'|([^\s;]+))`)
	jaasEscape = regexp.MustCompile(`\\(.)`)
)

// takeLogin parses a sasl.jaas.config option, and records it as used.
func (r *optionReader) takeLogin(option string) login {
	r.used[option] = true
	text, remaining := r.lookup(option)
	for n := range remaining { // a placeholder may contain spaces and quotes, which would split it
		text = strings.ReplaceAll(text, remaining[n].text, jaasPlaceholder)
		remaining[n].text = jaasPlaceholder
	}

	values := map[string]string{}
	for _, m := range jaasEntry.FindAllStringSubmatch(text, -1) {
		key, quoted, unquoted := m[1], m[2]+m[3], m[4] // at most one of the three forms of the value is not empty
		values[key] = jaasEscape.ReplaceAllString(quoted, "$1") + unquoted
	}
	return login{option: option, values: values, remaining: remaining}
}

// importLogin sets OUTBOXD_name to the value of the first of the keys that the login has. If it has none, the variable
// is left for the operator to set.
func (tr *translator) importLogin(l login, name, advice string, keys ...string) {
	for _, key := range keys {
		if value := l.values[key]; value != "" {
			tr.setCredential(name, value, l.option, l.remaining, advice)
			return
		}
	}
	tr.deferSetting(name, credentialStandIn)
	tr.warnf(l.option, "does not contain the credentials: %s", advice)
}
