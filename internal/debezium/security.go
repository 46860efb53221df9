package debezium

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// importSecurity imports the TLS and SASL settings of a Kafka client.
func (i *Import) importSecurity(c client) {
	option := i.clientOption(c, "security.protocol")
	protocol := i.takeChoice(option, "PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL")
	if !i.has(option) && !i.server && !i.has(worker+"bootstrap.servers") { // a managed worker's file has neither
		i.reportUnknownProtocol(option)
	}
	tls := strings.HasSuffix(protocol, "SSL")
	if tls {
		i.set("KAFKA_TLS", "on", option)
		i.importTLS(c)
	}
	if strings.HasPrefix(protocol, "SASL") {
		if mechanism := i.importSASL(c); !tls && (mechanism == "PLAIN" || mechanism == "OAUTHBEARER") {
			i.set("KAFKA_ALLOW_PLAINTEXT", "true", option)
			i.warn(option, "sends the credentials without TLS, so OUTBOXD_KAFKA_ALLOW_PLAINTEXT is set")
		}
	}
}

// reportUnknownProtocol keeps the import from dropping TLS and SASL silently when only the worker knows about them.
func (i *Import) reportUnknownProtocol(option string) {
	advice := "pass the worker's configuration with --worker-config FILE, or its protocol, such as " + setFlag("security.protocol", "SASL_SSL")
	if given := slices.Concat(i.withPrefix(producerOverride+"sasl."), i.withPrefix(producerOverride+"ssl.")); len(given) > 0 {
		i.reject(option, "is inherited from the worker, and decides whether "+given[0]+" applies: "+advice)
		return
	}
	i.warn(option, "is not set, so outboxd connects without TLS or SASL: if the worker uses them, "+advice)
}

func (i *Import) importTLS(c client) {
	option := func(property string) string { return i.clientOption(c, "ssl."+property) }
	if file := i.pemStore(c, "truststore", "certificates", "`keytool -list -rfc -keystore STORE >truststore.pem`"); file != "" {
		i.set("KAFKA_TLS_CA_FILE", file, option("truststore.location"))
	}
	const export = "`openssl pkcs12 -in STORE -nodes -out keystore.pem` (convert JKS to PKCS12 first, with `keytool -importkeystore`)"
	if file := i.pemStore(c, "keystore", "key", export); file != "" {
		i.set("KAFKA_TLS_CERT_FILE", file, option("keystore.location"))
		i.set("KAFKA_TLS_KEY_FILE", file, option("keystore.location"))
		if i.has(option("key.password")) {
			i.ignoreAndWarn(option("key.password"), "outboxd needs the key in OUTBOXD_KAFKA_TLS_KEY_FILE without a passphrase")
		}
	}
	verify := option("endpoint.identification.algorithm")
	if _, isSet := i.options[verify]; isSet && !i.has(verify) {
		i.ignoreAndWarn(verify, "outboxd always verifies the brokers' host names: if their certificates have another name, set OUTBOXD_KAFKA_TLS_SERVER_NAME")
	}
}

// pemStore returns the path of a trust store or key store in PEM format, or "". inline is the
// property that can hold the store's content, and export is the command that converts a Java store.
func (i *Import) pemStore(c client, store, inline, export string) string {
	option := func(property string) string { return i.clientOption(c, "ssl."+store+"."+property) }
	location, flag := option("location"), setFlag("ssl."+store+".location", store+".pem")
	path := i.take(location, "")
	switch {
	case path == "" && i.has(option(inline)):
		i.reject(option(inline), "is not a file, which outboxd needs: save the "+store+"'s PEM content in one file and pass "+flag)
	case path == "":
	case i.is(option("type"), "pem") || strings.HasSuffix(path, ".pem") || strings.HasSuffix(path, ".crt"):
		return path
	default:
		i.reject(location, "is a Java key store, which outboxd cannot read: export it with "+export+" and pass "+flag+", or "+setFlag("ssl."+store+".location", "")+" to connect without it")
	}
	return ""
}

// importSASL imports the SASL mechanism, which it returns, and the credentials.
func (i *Import) importSASL(c client) string {
	option := i.clientOption(c, "sasl.mechanism")
	mechanism := strings.ToUpper(i.take(option, "GSSAPI"))
	login := i.takeLogin(i.clientOption(c, "sasl.jaas.config"))
	handler := i.peek(i.clientOption(c, "sasl.login.callback.handler.class"))
	switch {
	case mechanism == "PLAIN" || mechanism == "SCRAM-SHA-256" || mechanism == "SCRAM-SHA-512":
		const advice = "set OUTBOXD_KAFKA_SASL_USERNAME, and OUTBOXD_KAFKA_SASL_PASSWORD or OUTBOXD_KAFKA_SASL_PASSWORD_FILE"
		i.set("KAFKA_SASL_MECHANISM", mechanism, option)
		i.importLogin(login, "KAFKA_SASL_USERNAME", advice, "username")
		i.importLogin(login, "KAFKA_SASL_PASSWORD", advice, "password")
	case mechanism == "AWS_MSK_IAM" || strings.HasPrefix(handler, "software.amazon.msk."):
		i.set("KAFKA_SASL_MECHANISM", "AWS_MSK_IAM", option)
		if login.values["awsRoleArn"] != "" || login.values["awsProfileName"] != "" {
			i.warn(login.option, "selects an AWS role or profile, but outboxd uses the default AWS credentials: give it that role, or set AWS_PROFILE; see docs/connect/aws-iam.md")
		}
	case mechanism == "OAUTHBEARER":
		i.set("KAFKA_SASL_MECHANISM", mechanism, option)
		i.importOAuth(c, login)
	default:
		i.reject(option, "is "+mechanism+", but outboxd supports PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER and AWS_MSK_IAM")
	}
	return mechanism
}

// importOAuth imports the client credentials grant, as Kafka's or Strimzi's login handler configures it.
func (i *Import) importOAuth(c client, login login) {
	option := i.clientOption(c, "sasl.oauthbearer.token.endpoint.url")
	endpoint := i.take(option, "")
	if endpoint == "" && len(login.open) == 0 {
		option, endpoint = login.option, login.values["oauth.token.endpoint.uri"]
	}
	if path, isFile := strings.CutPrefix(endpoint, "file:"); isFile {
		i.set("KAFKA_SASL_OAUTH_TOKEN_FILE", strings.TrimPrefix(path, "//"), option)
		return
	}
	if endpoint == "" {
		i.deferSetting("KAFKA_SASL_OAUTH_TOKEN_FILE", "token")
		i.warn(login.option, "has no usable token endpoint: set OUTBOXD_KAFKA_SASL_OAUTH_TOKEN_URL and the client's credentials, or OUTBOXD_KAFKA_SASL_OAUTH_TOKEN_FILE")
		return
	}
	const advice = "set OUTBOXD_KAFKA_SASL_OAUTH_CLIENT_ID, _CLIENT_SECRET and, if needed, _SCOPE and _EXTENSIONS"
	i.set("KAFKA_SASL_OAUTH_TOKEN_URL", endpoint, option)
	i.importLogin(login, "KAFKA_SASL_OAUTH_CLIENT_ID", advice, "clientId", "oauth.client.id")
	i.importLogin(login, "KAFKA_SASL_OAUTH_CLIENT_SECRET", advice, "clientSecret", "oauth.client.secret")
	i.setCredential("KAFKA_SASL_OAUTH_SCOPE", cmp.Or(login.values["scope"], login.values["oauth.scope"]), login.option, login.open, advice)
	var extensions []string
	for _, key := range slices.Sorted(maps.Keys(login.values)) {
		if name, ok := strings.CutPrefix(key, "extension_"); ok {
			extensions = append(extensions, name+"="+login.values[key])
		}
	}
	i.setCredential("KAFKA_SASL_OAUTH_EXTENSIONS", strings.Join(extensions, ","), login.option, login.open, advice)
}

// A login is the parsed value of sasl.jaas.config.
type login struct {
	option string
	values map[string]string
	open   []placeholder
}

// jaasPlaceholder stands for any placeholder while a login is parsed.
const jaasPlaceholder = "${…}"

var (
	// jaasEntry also matches comments, so that no entry inside them is matched.
	jaasEntry  = regexp.MustCompile(`//.*|/\*(?s:.*?)\*/|([\w.-]+)\s*=\s*(?:"((?:[^"\\]|\\.)*)"|'((?:[^'\\]|\\.)*)'|([^\s;]+))`)
	jaasEscape = regexp.MustCompile(`\\(.)`)
)

func (i *Import) takeLogin(option string) login {
	i.used[option] = true
	text, open := i.lookup(option)
	for n := range open { // a placeholder may contain spaces and quotes, which would split it
		text, open[n].text = strings.ReplaceAll(text, open[n].text, jaasPlaceholder), jaasPlaceholder
	}
	l := login{option, map[string]string{}, open}
	for _, m := range jaasEntry.FindAllStringSubmatch(text, -1) {
		l.values[m[1]] = jaasEscape.ReplaceAllString(m[2]+m[3], "$1") + m[4]
	}
	return l
}

// importLogin sets OUTBOXD_name to the first of the keys that the login has.
func (i *Import) importLogin(l login, name, advice string, keys ...string) {
	for _, key := range keys {
		if value := l.values[key]; value != "" {
			i.setCredential(name, value, l.option, l.open, advice)
			return
		}
	}
	i.deferSetting(name, credentialStandIn)
	i.warn(l.option, "does not contain the credentials: "+advice)
}
