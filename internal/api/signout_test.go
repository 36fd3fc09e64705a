package api

import (
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/scloudstack/pharos/policy"
)

const deployLine, deployCaller = operateToken + " operate deploy", "token:deploy operate"

// withTokens returns a server with these lines in its tokens file. It has no listeners.
func withTokens(t *testing.T, lines string) *Server {
	t.Helper()
	s := New(Config{}, &recorded{}, quiet(), prometheus.NewRegistry())
	setTokens(t, s, lines)
	return s
}

func setTokens(t *testing.T, s *Server, lines string) {
	t.Helper()
	if err := s.Reconfigure(Config{TokensFile: write(t, filepath.Join(t.TempDir(), "tokens"), lines)}); err != nil {
		t.Fatal(err)
	}
}

// newCookie signs in a second later. It must be called in a synctest bubble.
func newCookie(t *testing.T, s *Server) *http.Cookie {
	t.Helper()
	time.Sleep(time.Second)
	c, err := signIn(t, s, operateToken)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func signOut(s *Server, c *http.Cookie) { s.SignOut(httptest.NewRecorder(), requestWith(c)) }

func wantSession(t *testing.T, when string, s *Server, c *http.Cookie, want bool) {
	t.Helper()
	if got := authorOf(s, c); (got == deployCaller) != want {
		t.Errorf("%s: found %q, expected a valid session: %t", when, got, want)
	}
}

func TestSignOutEndsOneSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := withTokens(t, deployLine)
		var saved []byte
		s.KeepSignOuts(nil, func(all []byte) { saved = all })
		earlier, stolen := newCookie(t, s), newCookie(t, s)
		signOut(s, stolen)
		wantSession(t, "after the sign-out", s, stolen, false)
		wantSession(t, "another session", s, earlier, true)
		wantSession(t, "a new session", s, newCookie(t, s), true)
		respelled := *stolen
		respelled.Value = strings.Replace(stolen.Value, ".", ".0", 1)
		wantSession(t, "another spelling of the cookie", s, &respelled, false)

		setTokens(t, s, "")
		setTokens(t, s, deployLine)
		wantSession(t, "after the token was removed and added", s, stolen, false)
		restarted := withTokens(t, deployLine)
		restarted.KeepSignOuts(saved, nil)
		wantSession(t, "after a restart", restarted, stolen, false)

		if err := s.SignIn(httptest.NewRecorder(), requestWith(earlier), operateToken); err != nil {
			t.Fatal(err)
		}
		wantSession(t, "after another sign-in of the browser", s, earlier, false)
	})
}

func TestManySignOutsBringNoSessionBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, peer := withTokens(t, deployLine), withTokens(t, deployLine)
		stolen := newCookie(t, s)
		signOut(s, stolen)
		for range 2 * maxSignOuts {
			signOut(s, newCookie(t, s))
		}
		if all := s.SignOuts(time.Now().AddDate(2, 0, 0)); all != nil {
			t.Errorf("sessions are reported after their lifetime: %v", all)
		}
		all := s.SignOuts(time.Now())
		if len(all) != 1 || len(all[0].Started) != maxSignOuts {
			t.Fatalf("found %v, expected %d sessions of one token", all, maxSignOuts)
		}
		peer.AddSignOuts(all)
		for _, node := range []*Server{s, peer} {
			wantSession(t, "the first session", node, stolen, false)
			wantSession(t, "a new session", node, newCookie(t, s), true)
		}
	})
}

func TestNodeWithoutTheTokenEndsNoSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, hostile := withTokens(t, deployLine), withTokens(t, readToken+" operate deploy")
		c := newCookie(t, s)
		target := []int64{time.Now().UnixNano()}
		signOut(s, newCookie(t, s))
		changed := s.SignOuts(time.Now())[0]
		changed.Started = target
		s.AddSignOuts([]SignOuts{changed, hostile.credentials.Load().tokens[0].signOuts(target), {Token: "other"}})
		wantSession(t, "after forged sign-outs", s, c, true)
	})
}

// The clock of a bubble starts on 2000-01-01.
func TestTokenExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := withTokens(t, deployLine+" 2000-01-16\n"+readToken+" read grafana")
		bearer := httptest.NewRequest(http.MethodGet, "/", nil)
		bearer.Header.Set("Authorization", "Bearer "+operateToken)
		wantAlarm := func(title string, stage int) {
			t.Helper()
			if a := s.ExpiryAlarms(time.Now()); len(a) != 1 || a[0].Cause != "token/deploy" || a[0].Title != title || a[0].Stage != stage {
				t.Errorf("found %+v, expected %q", a, title)
			}
		}
		if a := s.ExpiryAlarms(time.Now()); a != nil {
			t.Errorf("15 days before the expiry: %+v", a)
		}
		time.Sleep(24 * time.Hour)
		wantAlarm("the token deploy (operate) expires at 2000-01-16 00:00 UTC", 0)

		time.Sleep(policy.ExpiryWarning - 2*time.Second)
		c := newCookie(t, s)
		wantSession(t, "a second before the expiry", s, c, true)
		if _, err := CallerOf(s.authenticate(bearer)); err != nil {
			t.Errorf("a second before the expiry: %v", err)
		}

		time.Sleep(time.Second)
		wantAlarm("the token deploy (operate) expired at 2000-01-16 00:00 UTC", 1)
		wantSession(t, "at the expiry", s, c, false)
		_, request := CallerOf(s.authenticate(bearer))
		_, stream := CallerOf(s.credentials.Load().identify(bearer))
		_, login := signIn(t, s, operateToken)
		for _, err := range []error{request, stream, login} {
			if statusOf(err) != http.StatusUnauthorized || !strings.Contains(err.Error(), "deploy expired at 2000-01-16 00:00 UTC") {
				t.Errorf("at the expiry: %v", err)
			}
		}
	})
}

func TestExpiryOfTokens(t *testing.T) {
	for text, want := range map[string]string{
		"2027-03-31": "2027-03-31 00:00 UTC", "2027-03-31T18:00:00+02:00": "2027-03-31 16:00 UTC",
		"2027-02-30": "", "0001-01-01": "", "30d": "", readToken: "",
	} {
		found, err := parseToken(deployLine + " " + text)
		if want == "" && (err == nil || strings.Contains(err.Error(), text)) || want != "" && (err != nil || found.expiryText() != want) {
			t.Errorf("%s: found %+v, %v; expected %q, or an error that quotes nothing", text, found, err, want)
		}
	}
}
