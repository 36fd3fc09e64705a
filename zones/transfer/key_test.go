package transfer

import (
	"fmt"
	"strings"
	"testing"
)

const keyText = "key \"Provider\" {\n\talgorithm hmac-sha256;\n\tsecret \"//c2VjcmV0c2U=\";\n};\n"

func TestKeyFiles(t *testing.T) {
	good := strings.Replace(keyText, "//c2VjcmV0c2U=", "//c2VjcmV0cw", 1)
	for text, want := range map[string]string{
		good:                                   "",
		"# a\n/* b\n */ " + good + "// c":      "",
		strings.ReplaceAll(good, "\n", "\r\n"): "",
		`key provider. { secret "//c2VjcmV0cw"; algorithm "HMAC-SHA256"; };`: "",
		good + good:                                  "expected one key",
		"hmac-sha256:provider://c2VjcmV0cw":          "expected one key",
		strings.Replace(good, "sha256", "md5", 1):    "not supported",
		strings.Replace(good, "Provider", "a..b", 1): "not a domain name",
		keyText: "Base64",
	} {
		key, err := parseKey(text)
		switch {
		case want == "" && (err != nil || *key != Key{"provider.", "hmac-sha256.", "//c2VjcmV0cw"}):
			t.Errorf("%q: found %v, %v", text, key, err)
		case want != "" && (err == nil || !strings.Contains(err.Error(), want)):
			t.Errorf("%q: found %v, expected %q", text, err, want)
		case strings.Contains(fmt.Sprintf("%+v %v", key, err), "c2Vj"):
			t.Errorf("%q: the secret is printed", text)
		}
	}
}

func FuzzKey(f *testing.F) {
	f.Add(keyText)
	f.Add(`key a{algorithm hmac-sha512;secret AAAA;};`)
	f.Fuzz(func(t *testing.T, text string) {
		if key, err := parseKey(text); err == nil && (key.hash() == nil || key.secret == "") {
			t.Errorf("%q gives an unusable key", text)
		}
	})
}
