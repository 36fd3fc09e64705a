package store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
)

// expectKey expects the access key, the secret key and the token, or an error with a text. No error may have a MARKER.
func expectKey(t *testing.T, k *keychain, want string) {
	t.Helper()
	v, err := (&provider{keys: k}).Retrieve()
	got := strings.TrimSpace(v.AccessKeyID + " " + v.SecretAccessKey + " " + v.SessionToken)
	if err == nil && got != want || err != nil && (!strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "MARKER")) {
		t.Errorf("found %q, %v, expected %q", got, err, want)
	}
}

func TestCredentialsFiles(t *testing.T) {
	const (
		a = "aws_access_key_id=a\r\naws_secret_access_key = MARKER\r\n"
		b = "aws_access_key_id = b\naws_secret_access_key = MARKER\n# aws_session_token = old\naws_session_token = t==\n"
	)
	for _, c := range []struct{ text, profile, want string }{
		{"id\nsecret\n", "", "id secret"},
		{"", "", "expected an access key"},
		{"id MARKER more", "", "expected an access key"},
		{"aws_access_key_id = MARKER", "", "expected an access key"},
		{"id MARKER", "x", "has credentials for no profile"},
		{a, "", "a MARKER"},
		{"[only]\n" + a, "", "a MARKER"},
		{"[x]\n" + a + "[default]\n" + b, "", "b MARKER t=="},
		{"[default]\n" + a + "[x]\n" + b, "", "a MARKER"},
		{"[x]\n" + a + "[y]\n" + b, "", "set profile to x or y"},
		{"[default]\n" + a + "[x]\n" + b, "default", "a MARKER"},
		{"[profile x] # comment\n" + b + "[y]\n" + a, "x", "b MARKER t=="},
		{"[x]\n" + a, "y", `unknown profile "y"`},
		{`credential_process = printf '{"Version": 1, "AccessKeyId": "%s", "SecretAccessKey": "s"}' "a b"`, "", "a b s"},
		{`credential_process = echo '{"Version": 1}'`, "", "found no access key"},
		{`credential_process = echo '{"Version":1,"AccessKeyId":"a","SecretAccessKey":"MARKER","Expiration":"2020-01-01T00:00:00Z"}'`, "", "expired at 2020"},
		{`credential_process = echo '{"Version": 1, "Expiration": "MARKER"}'`, "", "expected JSON"},
		{`credential_process = sh -c "echo MARKER; echo MARKER >&2; exit 3"`, "", "exit status 3"},
		{`credential_process = KEY=MARKER program`, "", "not an executable program"},
	} {
		k := &keychain{file: filepath.Join(t.TempDir(), "key"), profile: c.profile}
		if err := os.WriteFile(k.file, []byte(c.text), 0o600); err != nil {
			t.Fatal(err)
		}
		expectKey(t, k, c.want)
	}
}

func TestRenewalOfCredentials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var issued atomic.Int64
		var hangs atomic.Bool
		k := &keychain{session: newSession(issuer{issue: func(ctx context.Context) (credentials.Value, error) {
			if hangs.Load() {
				<-ctx.Done()
				return credentials.Value{}, ctx.Err()
			}
			return credentials.Value{AccessKeyID: fmt.Sprint(issued.Add(1)), SecretAccessKey: "s", Expiration: time.Now().Add(time.Hour)}, nil
		}})}
		expectKey(t, k, "1 s")
		time.Sleep(31 * time.Minute)
		expectKey(t, k, "1 s") // which starts the renewal
		synctest.Wait()
		expectKey(t, k, "2 s")
		hangs.Store(true)
		time.Sleep(50 * time.Minute)
		expectKey(t, k, "2 s")
		time.Sleep(10 * time.Minute)
		if c := k.describe(""); !strings.Contains(c.Error, "no answer") {
			t.Errorf("found %+v, expected the error of the renewal", c)
		}
		expectKey(t, k, "no answer within 20s")
		hangs.Store(false)
		time.Sleep(issuePause)
		expectKey(t, k, "no answer") // the last attempt still hangs
		time.Sleep(issueTimeout + issuePause)
		expectKey(t, k, "3 s")
		for _, want := range []string{"3 s", "4 s"} {
			k.rejected()
			expectKey(t, k, "3 s")
			synctest.Wait()
			expectKey(t, k, want)
			time.Sleep(time.Minute)
		}
	})
}

// TestRoleOfTheHost has a server that follows the documentation of AWS, because these services have no real peer.
func TestRoleOfTheHost(t *testing.T) {
	expiry := time.Now().Add(time.Hour).UTC().Format(time.RFC3339)
	role := func(id string) string {
		return fmt.Sprintf(`{"Code": "Success", "AccessKeyId": %q, "SecretAccessKey": "s", "Token": "t", "Expiration": %q}`, id, expiry)
	}
	var dropsTokens atomic.Bool
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		answer := ""
		switch request := r.Method + " " + r.URL.Path; {
		case request == "PUT /latest/api/token" && dropsTokens.Load(): // the limit of hops is too low
			<-r.Context().Done()
		case request == "PUT /latest/api/token":
			answer = "session"
		case request == "GET /latest/meta-data/iam/security-credentials/":
			answer = "backup"
		case request == "GET /latest/meta-data/iam/security-credentials/backup":
			answer = role("instance-" + r.Header.Get("X-Aws-Ec2-Metadata-Token"))
		case request == "GET /container":
			answer = role("container-" + r.Header.Get("Authorization"))
		case request == "POST /sts":
			answer = fmt.Sprintf(`<AssumeRoleWithWebIdentityResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/"><AssumeRoleWithWebIdentityResult><Credentials>
<AccessKeyId>web-%s</AccessKeyId><SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken><Expiration>%s</Expiration>
</Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>`, r.FormValue("WebIdentityToken"), expiry)
		case request == "GET /bucket/key":
			w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
			answer = r.Header.Get("X-Amz-Security-Token")
		}
		_, _ = io.WriteString(w, answer)
	}))
	defer server.Close()
	token := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(token, []byte("jwt"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
		}
	}
	t.Setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", server.URL)
	expectKey(t, new(keychain), "instance-session s t")

	var meter Meter
	b, err := OpenS3(S3{Endpoint: server.URL, Bucket: "bucket", Region: "eu-1"})
	defer keychains.Clear()
	if err != nil {
		t.Fatal(err)
	}
	body, _, err := b.Open(WithMeter(t.Context(), &meter), "key", Range{})
	if err != nil {
		t.Fatal(err)
	}
	if sent, err := io.ReadAll(body); errors.Join(err, body.Close()) != nil || string(sent) != "t" {
		t.Errorf("the request had the token %q, %v", sent, err)
	}
	if u, _ := meter.Usage(); u.Requests != (Requests{Reads: 1, Received: 1}) || u.Credentials[0].Expires.Format(time.RFC3339) != expiry {
		t.Errorf("found the usage %+v", u)
	}

	dropsTokens.Store(true)
	expectKey(t, new(keychain), "allow 2 hops")
	t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", server.URL+"/container")
	t.Setenv("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", token)
	expectKey(t, new(keychain), "container-jwt s t")
	t.Setenv("AWS_ENDPOINT_URL_STS", server.URL+"/sts")
	t.Setenv("AWS_WEB_IDENTITY_TOKEN_FILE", token)
	expectKey(t, new(keychain), "web-jwt s t")
	t.Setenv("AWS_WEB_IDENTITY_TOKEN_FILE", token+"-absent")
	expectKey(t, new(keychain), "no credentials from the web identity token")
}
