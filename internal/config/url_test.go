package config

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Every password in these tests contains hunter2.
func TestTranslatesConnectionStrings(t *testing.T) {
	t.Parallel()
	const pg, my = "postgres://u@h/shop", "mysql://u@h/shop"
	for _, c := range []struct{ in, url, password string }{
		{"jdbc:postgresql://h:5432/shop?user=a@b&password=hunter2%26#+x&ApplicationName=my+app", "postgres://a%40b@h:5432/shop?application_name=my%20app", "hunter2&# x"},
		{"jdbc:postgresql://a,b/shop?targetServerType=primary&amp;reWriteBatchedInserts=true&connectTimeout=5", "postgres://a,b/shop?target_session_attrs=primary&connect_timeout=5", ""},
		{"jdbc:postgresql://h/shop?user=u&ssl=true", pg + "?sslmode=verify-full", ""},
		{"jdbc:postgresql://h/shop?user=u&ssl", pg + "?sslmode=verify-full", ""},
		{"jdbc:postgresql://h/shop?user=u&ssl=false", pg, ""},
		{"jdbc:postgresql://h/shop?user=u&sslmode=require&ssl=true", pg + "?sslmode=require", ""},
		{"jdbc:postgresql://h/shop?user=u&sslmode=verify-ca&ssl=true", pg + "?sslmode=verify-ca", ""},
		{"jdbc:postgresql://h/shop?user=u&sslmode=prefer&ssl=true", pg + "?sslmode=require", ""},
		{"jdbc:postgresql://h/shop?user=u&ssl=true&sslfactory=org.postgresql.ssl.NonValidatingFactory", pg + "?sslmode=require", ""},
		{"jdbc:postgresql://h/shop?user=u&ssl=true&sslfactory=org.postgresql.ssl.DefaultJavaSSLFactory", pg + "?sslmode=verify-full", ""},
		{"jdbc:aws-wrapper:postgresql://u@h/shop?useSSL=true&sslPassword=hunter2", pg + "?sslpassword=hunter2&sslmode=verify-full", ""},
		{"r2dbc:pool:postgresql://u@h/shop?sslMode=VERIFY_FULL", pg + "?sslmode=verify-full", ""},
		{"postgresql+psycopg://u:hunter2@h/shop", pg, "hunter2"},
		{"postgresql+asyncpg://u@h/shop?ssl=require", pg + "?sslmode=require", ""},
		{"postgresql://u@h/shop?schema=public&connection_limit=5&pool_timeout=2&pgbouncer=true", pg, ""},
		{"postgresql://u@h/shop?sslmode=require&sslaccept=strict&sslcert=ca.pem", pg + "?sslrootcert=ca.pem&sslmode=verify-full", ""},
		{"jdbc:postgresql://u@h/shop?password=hunter2&options=x", pg + "?options=x", "hunter2"},
		{"postgresql://u@h/shop?Password=hunter2&serverVersion=16&charset=utf8&sslmode=no-verify", pg + "?sslmode=require", "hunter2"},
		{"\ufeff postgres://u@h/shop\r\n", pg, ""},
		{`host=h user=u password='hunter2 \'x\' y=z' dbname = shop sslmode=require keepalives=1`, pg + "?sslmode=require", "hunter2 'x' y=z"},
		{"host=a,::1 port=1,2 user=u password=hunter2://@/;x dbname=shop TimeZone=Asia/Tokyo", "postgres://u@a:1,[::1]:2/shop?TimeZone=Asia%2FTokyo", "hunter2://@/;x"},
		{"dbname=shop\nhost=/run/postgresql\nport=5433\npassword=''", "postgres:///shop?host=%2Frun%2Fpostgresql&port=5433", ""},

		{"jdbc:mysql://h/shop?user=u&password=hunter2@x&useSSL=false&serverTimezone=GMT%2B8&allowPublicKeyRetrieval=true", my + "?ssl-mode=DISABLED", "hunter2@x"},
		{"jdbc:mysql://u@h/shop?useSSL=true&verifyServerCertificate=false", my + "?ssl-mode=REQUIRED", ""},
		{"jdbc:mysql://u@h/shop?useSSL=true&requireSSL=true&verifyServerCertificate=true", my + "?ssl-mode=VERIFY_CA", ""},
		{"jdbc:mysql:loadbalance://u@h/shop?sslMode=VERIFY_IDENTITY&useSSL=false", my + "?ssl-mode=VERIFY_IDENTITY", ""},
		{"jdbc:mariadb://u@h/shop?useSsl=true", "mariadb://u@h/shop?ssl-mode=VERIFY_IDENTITY", ""},
		{"jdbc:mariadb://u@h/shop?useSsl=true&trustServerCertificate=true", "mariadb://u@h/shop?ssl-mode=REQUIRED", ""},
		{"jdbc:mariadb://u@h/shop?sslMode=verify-ca&serverSslCert=/ca", "mariadb://u@h/shop?ssl-ca=%2Fca&ssl-mode=VERIFY_CA", ""},
		{"mysql+pymysql://u:hunter2@h/shop?charset=utf8mb4&ssl_ca=ca&ssl_verify_identity=true", my + "?ssl-ca=ca&ssl-mode=VERIFY_IDENTITY", "hunter2"},
		{"mysql2://u@h/shop?pool=5&useSSL=true&sslca=ca", my + "?ssl-ca=ca&ssl-mode=VERIFY_CA", ""},
		{"mysql://u@h/shop?sslaccept=strict&sslcert=ca&connection_limit=1", my + "?ssl-ca=ca&ssl-mode=VERIFY_IDENTITY", ""},
		{`mysql://u@h/shop?ssl={"rejectUnauthorized":true}`, my + "?ssl-mode=VERIFY_IDENTITY", ""},
		{"u:hunter2://@%(x)/@tcp(h)/shop?parseTime=true&loc=Asia%2FTokyo&tls=true", my + "?ssl-mode=VERIFY_IDENTITY", "hunter2://@%(x)/"},
		{"u@tcp(h)/shop?tls=skip-verify", my + "?ssl-mode=REQUIRED", ""},
		{"u@unix(/run/my.sock)/shop", "mysql://u@/shop?socket=%2Frun%2Fmy.sock", ""},
		{"mysql://u:hunter2%40@tcp(h:3307)/shop", "mysql://u@h:3307/shop", "hunter2@"},

		// The sources' own forms stay as they are.
		{pg + "?user=a+b&sslmode=verify-full&ssl=true&options=-c%20a%3Db&search_path=x&tcp_user_timeout=1&app.secret=1", "", ""},
		{pg + "?sslmode=require&sslmode=disable&application_name=x&password_encryption=md5", "", ""},
		{my + "?ssl-mode=required&ssl-ca=/a+b", "", ""},
		{my + "?ssl-ca=/ca", "", ""},
	} {
		if c.url == "" {
			c.url = c.in
		}
		file := filepath.Join(t.TempDir(), "url")
		if err := os.WriteFile(file, []byte(c.in+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		for _, form := range []string{"=" + c.in, "_FILE=" + file} {
			env := []string{"OUTBOXD_KAFKA_BROKERS=k", "OUTBOXD_SOURCE_URL" + form, "OUTBOXD_MAINTENANCE_URL" + form}
			if strings.HasPrefix(c.url, "postgres") {
				env = append(env, "OUTBOXD_SETUP_URL"+form)
			}
			cfg, warnings, err := Load(env)
			lacksCA := strings.HasSuffix(c.url, "?sslmode=verify-ca") || strings.HasSuffix(c.url, "?ssl-mode=VERIFY_CA")
			if err != nil || (len(warnings) > 0) != lacksCA {
				t.Errorf("%s: %v %v", c.in, err, warnings)
				continue
			}
			for _, login := range []Login{cfg.Source.Login, cfg.Maintenance.Login, cfg.SetupURL}[:len(env)-1] {
				if password, err := passwordOf(login); login.URL != c.url || password != c.password || err != nil {
					t.Errorf("%s: %s with password %q, %v", c.in, login.URL, password, err)
				}
			}
			if shown := fmt.Sprint(cfg.Values(), cfg.Source.MaskedURL); cfg.Name != "shop-outbox" || strings.Contains(shown, "hunter2") {
				t.Errorf("%s: name %s, shown as %s", c.in, cfg.Name, cfg.Source.MaskedURL)
			}
		}
	}
}

func TestNamesTheCauseOfABadConnectionString(t *testing.T) {
	t.Parallel()
	for in, cause := range map[string]string{
		`"postgres://u:hunter2@h/d"`:                                "enclosed in quotes",
		"jdbc:postgresql://h/d?currentSchema=a # hunter2":           "contains a comment",
		"jdbc:postgresql://h/d?password=a&#hunter2=b":               "percent-encode",
		"postgres://u:hunter2/x@h/d":                                "percent-encode",
		"postgres://u:hunter2?x@h/d":                                "percent-encode",
		"mysql://u:1/hunter2?x@h/d":                                 "percent-encode",
		"postgres://u@h/d?user=u;password=hunter2":                  "password inside another value",
		"jdbc:postgresql://h/d;user=u;password=hunter2":             "password inside another value",
		"jdbc:mysql://h/d?user=u?password=hunter2":                  "password inside another value",
		"jdbc:postgresql://h/d?trustStorePassword=hunter2":          `unknown parameter "trustStorePassword"`,
		"jdbc:postgresql://h/d?ssl=true&sslmode=disable":            "sslmode turns TLS off, but ssl requires it",
		"jdbc:postgresql://h/d?sslfactory=com.example.Factory":      "only Java",
		"jdbc:postgresql://h/d?targetServerType=secondary":          "from the primary",
		"jdbc:postgresql:d?password=hunter2":                        "without //host",
		"jdbc:sqlserver://h;password=hunter2":                       "unsupported scheme",
		"prisma+postgres://h/?api_key=hunter2":                      "unsupported scheme",
		"mysql+ssl://u@h/d":                                         "unsupported scheme",
		"postgres://h/d?gssencmode=require":                         "GSSAPI",
		"postgres://h/d?sslmode=on":                                 "invalid sslmode",
		"jdbc:mysql://h/d?useSSL=true&sslMode=DISABLED":             "sslMode turns TLS off, but useSSL requires it",
		"jdbc:mysql://h/d?useSSL=false&requireSSL=true":             "useSSL turns TLS off, but requireSSL requires it",
		"jdbc:mysql://h/d?useSSL=perhaps":                           "useSSL, which is neither",
		"jdbc:mysql://h/d?trustCertificateKeyStorePassword=hunter2": "Java key stores",
		"mysql://u:hunter2@h/d?password=hunter2x":                   "one password before the @",
		"u:hunter2@tcp(h)/d?tls=custom":                             "settings in the application",
		"u:hunter2@/d":                                              "Go MySQL DSN without an address",
		"u:hunter2@h:5432/d":                                        "must start with postgres://",
		"Host=h;Database=d;Username=u;Password=hunter2":             "semicolons",
		"Server=h; Database=d; User Id=u; Password=hunter2":         "semicolons",
		"pgsql:host=h;dbname=d;password=hunter2":                    "semicolons",
		"host=h dbname=d password=my hunter2":                       "single quotes",
		"host=h dbname=d password=my hunter2=x":                     "single quotes",
		"host=h dbname=d password='my'hunter2=x":                    "single quotes",
		"host=h dbname=d url=postgres://u:hunter2@h/d":              "password inside another value",
		"jdbc:postgresql://h/d?password=my&hunter2=x":               "unknown parameter after the password",
		"jdbc:mysql://h/d?password=my&hunter2=x":                    "unknown parameter after the password",
		"jdbc:mysql://h/d?password=my&hunter2Store=x":               "unknown parameter after the password",
		"host=h dbname=d pass=hunter2":                              `unknown parameter "pass"`,
		"host=h dbname=d password='hunter2":                         "single quotes",
		"host=h dbname=d user= password=hunter2":                    "no value for user",
		"host=a,b,c port=1,2 dbname=d":                              "2 ports for 3 hosts",
		"host=h dbname=postgres://u:hunter2@h/d":                    "URL as its dbname",
	} {
		c, warnings, err := Load(with("OUTBOXD_SOURCE_URL=" + in))
		if err == nil || !strings.Contains(err.Error(), cause) || strings.Contains(fmt.Sprint(err, warnings, c.Values()), "hunter2") {
			t.Errorf("%s: %v", in, err)
		}
	}
}

func TestURLSchemaQualifiesTables(t *testing.T) {
	t.Parallel()
	for query, want := range map[string]string{
		"schema=public":             "[public.outbox b.events] shop-outbox",
		"schema=Sales":              "[Sales.outbox b.events] shop-sales-outbox",
		"currentSchema=Sales":       "[sales.outbox b.events] shop-sales-outbox",
		"currentSchema=sales,other": "[outbox b.events] shop-outbox",
		"search_path=sales":         "[outbox b.events] shop-outbox",
	} {
		c, _, err := Load(with("OUTBOXD_SOURCE_URL=postgres://h/shop?"+query, "OUTBOXD_TABLES=outbox,b.events"))
		if got := fmt.Sprint(c.Tables, " ", c.Name); got != want || err != nil {
			t.Errorf("%s: %s, %v", query, got, err)
		}
	}
}

func TestPasswordThatLooksLikeAConnectionStringIsMasked(t *testing.T) {
	t.Parallel()
	c, _, _ := Load(with("OUTBOXD_SOURCE_PASSWORD=a@(b)/c"))
	if shown := value(c, "OUTBOXD_SOURCE_PASSWORD").Value; shown != "***" {
		t.Errorf("shown as %s", shown)
	}
}
