package config

import (
	"path/filepath"
	"strings"
	"testing"
)

// asUTF16 encodes ASCII text as Windows PowerShell's > does.
func asUTF16(text string) string {
	return "\xff\xfe" + strings.Join(strings.Split(text, ""), "\x00") + "\x00"
}

// savedForms returns a one-line file as editors, templates and PowerShell write it.
func savedForms(line string) map[string]string {
	return map[string]string{
		"line of spaces": line + "\n  \n",
		"blank lines":    line + "\r\n\t\r\n\r\n",
		"UTF-16":         asUTF16(line + "\r\n"),
	}
}

// loadWithFile loads a configuration in which the variable name comes from a file.
func loadWithFile(t *testing.T, name, content string, more ...string) (*Config, []Warning) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "secret")
	writeFile(t, path, content)
	c, warnings, err := Load(append(more, name+"_FILE="+path), "OUTBOXD_SOURCE_URL=postgres://u@db/shop", "OUTBOXD_KAFKA_BROKERS=kafka")
	if err != nil {
		t.Fatal(err)
	}
	return c, warnings
}

func TestFileOfURLOrUserMayHaveBlankLines(t *testing.T) {
	sourceURL := func(c *Config) string { return c.Source.URL }
	registryUser := func(c *Config) string {
		user, _, _ := c.Registry.Credentials()
		return user
	}
	for _, c := range []struct {
		name, value string
		read        func(*Config) string
		more        []string
	}{
		{name: "OUTBOXD_SOURCE_URL", value: "postgres://u@db/shop", read: sourceURL},
		{name: "OUTBOXD_SOURCE_URL", value: "postgres://u@db/shop?sslmode=require", read: sourceURL},
		{name: "OUTBOXD_SOURCE_URL", value: "mysql://u@db/shop", read: sourceURL},
		{name: "OUTBOXD_SETUP_URL", value: "postgres://admin@db/shop", read: func(c *Config) string { return c.SetupURL.URL }},
		{name: maintenanceURL, value: "postgres://admin@db/shop", read: func(c *Config) string { return c.Maintenance.Login.URL }},
		{name: registryURL, value: "https://registry", read: func(c *Config) string { return c.Registry.URLs[0] }},
		{name: registryPrefix + "USER", value: "key", read: registryUser, more: []string{registryURL + "=https://registry"}},
	} {
		forms := savedForms(c.value)
		forms["byte order mark and blank first line"] = "\ufeff\n" + c.value
		for form, content := range forms {
			t.Run(c.name+"/"+form, func(t *testing.T) {
				loaded, _ := loadWithFile(t, c.name, content, c.more...)
				if got := c.read(loaded); got != c.value {
					t.Errorf("got %q, want %q", got, c.value)
				}
			})
		}
	}
}

func TestFileOfCommandTokenMayHaveBlankLines(t *testing.T) {
	const token = "0123456789abcdef"
	for form, content := range savedForms(token + " ") {
		c, _ := loadWithFile(t, "OUTBOXD_HTTP_TOKEN", content)
		if got, err := c.HTTPToken(); got != token {
			t.Errorf("%s: got %q, %v; want %q", form, got, err, token)
		}
	}
}

func TestFileWithBlankLinesCannotHoldBothTokens(t *testing.T) {
	path := filepath.Join(t.TempDir(), "token")
	writeFile(t, path, "0123456789abcdef\n\n")
	_, _, err := Load([]string{"OUTBOXD_HTTP_TOKEN_FILE=" + path, "OUTBOXD_HTTP_VIEW_TOKEN_FILE=" + path})
	if err == nil || !strings.Contains(err.Error(), "is the same token") {
		t.Errorf("got %v, want an error about the same token", err)
	}
}

func TestFileOfPasswordKeepsPaddingAndWarns(t *testing.T) {
	for _, c := range []struct{ content, password, warning string }{
		{"hunter 2\r\n", "hunter 2", ""},
		{asUTF16("hunter2\r\n"), "hunter2", ""},
		{"\xff\xfehunter22", "\xff\xfehunter22", ""},
		{"hunter2 \n", "hunter2 ", "white space"},
		{" hunter2", " hunter2", "white space"},
		{"hunter2\n\n", "hunter2\n", "white space"},
		{"\ufeffhunter2\n", "\ufeffhunter2", "byte order mark"},
	} {
		loaded, warnings := loadWithFile(t, "OUTBOXD_SOURCE_PASSWORD", c.content)
		if got, err := passwordOf(loaded.Source.Login); got != c.password {
			t.Errorf("%q: got %q, %v; want %q", c.content, got, err, c.password)
		}
		var text string
		if len(warnings) > 0 {
			text = warnings[0].Text
		}
		if (text == "") != (c.warning == "") || !strings.Contains(text, c.warning) {
			t.Errorf("%q: warning %q, want %q", c.content, text, c.warning)
		}
		if strings.Contains(text, "hunter") {
			t.Errorf("the warning has the password: %s", text)
		}
	}
}

func TestFileOfURLKeepsSpacesOfFinalPassword(t *testing.T) {
	c, _ := loadWithFile(t, "OUTBOXD_SOURCE_URL", "postgres://u@db/shop?password=hunter2 \n")
	if got, err := passwordOf(c.Source.Login); got != "hunter2 " {
		t.Errorf("got %q, %v; want the password with its space", got, err)
	}
}
