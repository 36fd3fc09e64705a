package database

import "testing"

func TestParseMariaDB(t *testing.T) {
	for dsn, want := range map[string]string{
		"pharos:a?b&c@tcp(10.1.0.20:3306)/":                          "",
		"pharos:pw@tcp(10.1.0.20:3306)/?ssl_ca=/there/is/none":       "ssl_ca: open /there/is/none: no such file or directory",
		"pharos:pw@tcp(10.1.0.20:3306)/?tls=true&ssl_ca=/etc/passwd": "ssl_ca: found no certificate in /etc/passwd",
		"pharos:pw@tcp(10.1.0.20:3306)":                              errMariaDSN.Error(),
	} {
		cfg, _, err := ParseMariaDB(dsn)
		found := ""
		if err != nil {
			found = err.Error()
		}
		if found != want {
			t.Errorf("%s: found %q, expected %q", dsn, found, want)
		}
		if err == nil && cfg.Passwd != "a?b&c" {
			t.Errorf("%s: found the password %q", dsn, cfg.Passwd)
		}
	}
}

func TestCheckMariaVersion(t *testing.T) {
	for version, accepted := range map[string]bool{
		"10.11.19-MariaDB-0+deb12u1-log": true, "11.4.2-MariaDB": true, "10.6.20-MariaDB": false, "8.0.36": false, "": false,
	} {
		if err := checkMariaVersion(version); (err == nil) != accepted {
			t.Errorf("%q: found %v, expected that it is accepted: %t", version, err, accepted)
		}
	}
}
