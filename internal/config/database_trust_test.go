package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestVerifyCAWithoutCAWarns(t *testing.T) {
	t.Parallel()
	home := t.TempDir()
	if err := os.Mkdir(filepath.Join(home, ".postgresql"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(home, ".postgresql", "root.crt"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	const pg, my = "OUTBOXD_SOURCE_URL=postgres://u@h/db", "OUTBOXD_SOURCE_URL=mysql://u@h/db"
	for settings, want := range map[string]string{ // the variable that is warned of
		pg + "?sslmode=verify-ca":                                     "OUTBOXD_SOURCE_URL",
		pg + " PGSSLMODE=verify-ca":                                   "OUTBOXD_SOURCE_URL",
		pg + " OUTBOXD_SETUP_URL=postgres://a@h/db?sslmode=verify-ca": "OUTBOXD_SETUP_URL",
		my + "?ssl-mode=verify_ca":                                    "OUTBOXD_SOURCE_URL",
		my + "?verifyServerCertificate=true":                          "OUTBOXD_SOURCE_URL",
		pg:                                                            "",
		pg + "?sslmode=verify-full PGSSLMODE=verify-ca":               "",
		pg + "?sslmode=verify-ca&sslrootcert=/ca":                     "",
		pg + "?sslmode=verify-ca PGSSLROOTCERT=/ca":                   "",
		pg + "?sslmode=verify-ca HOME=" + home:                        "",
		my + " PGSSLMODE=verify-ca":                                   "",
		my + "?ssl-mode=VERIFY_CA&ssl-ca=/ca":                         "",
		my + "?ssl-mode=VERIFY_IDENTITY":                              "",
	} {
		_, warnings, err := Load(with(strings.Fields(settings)...))
		var got string
		for _, w := range warnings {
			got += w.Name
		}
		if err != nil || got != want {
			t.Errorf("%s: error %v and warnings %v, want a warning of %q", settings, err, warnings, want)
		}
	}
}
