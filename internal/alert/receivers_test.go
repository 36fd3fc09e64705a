package alert

import (
	"encoding/json"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf8"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/policy"
)

func withSeverity(state State, severity, peak policy.Severity) Event {
	e := fire
	e.State, e.Severity, e.Peak = state, severity, peak
	return e
}

func TestMinSeverity(t *testing.T) {
	r := newRig(t, Config{}).run() // receivers that a reload adds must start too
	pager := Receiver{Name: "pager", Kind: KindWebhook, Address: newHook(t, nil).URL, MinSeverity: policy.Critical}
	chat := Receiver{Name: "chat", Kind: KindSlack, Address: newHook(t, nil).URL, MinSeverity: policy.Warning}
	r.Set(Config{Receivers: []Receiver{pager, chat}})
	for _, tt := range []struct {
		event Event
		want  []string
	}{
		{withSeverity(Happened, policy.OK, ""), []string{""}},
		{withSeverity(Raised, policy.Warning, ""), []string{"chat"}},
		{withSeverity(Cleared, policy.Warning, ""), []string{"chat"}},
		{withSeverity(Raised, policy.Critical, ""), []string{"chat", "pager"}},
		{withSeverity(Cleared, policy.Warning, policy.Critical), []string{"chat", "pager"}},
	} {
		r.Send(tt.event)
		var got []string
		for range tt.want {
			d := r.delivery()
			if d.Err != nil || d.Event != tt.event {
				t.Fatalf("got %+v, want %+v", d, tt.event)
			}
			got = append(got, d.Receiver)
		}
		slices.Sort(got)
		if !slices.Equal(got, tt.want) {
			t.Errorf("%s %s went to %q, want %q", tt.event.State, tt.event.Severity, got, tt.want)
		}
	}
}

// A receiver that works must not hide another that fails.
func TestOneOfTwoReceiversFails(t *testing.T) {
	for minimum, handsOver := range map[policy.Severity]bool{policy.Warning: false, policy.Critical: true} {
		bad := newHook(t, func(_ int, w http.ResponseWriter) { w.WriteHeader(http.StatusBadGateway) })
		r := newRig(t, Config{Receivers: []Receiver{
			{Name: "chat", Kind: KindSlack, Address: bad.URL + "/secret-token"},
			{Name: "pager", Kind: KindWebhook, Address: newHook(t, nil).URL, MinSeverity: minimum},
		}}).run()
		r.Send(fire)
		testkit.Until(t, "there is an alarm", func() bool { return len(r.Alarms()) == 1 })
		if detail := r.Alarms()[0].Error; !strings.Contains(detail, "chat: ") || strings.Contains(detail, "secret") {
			t.Errorf("the alarm has the detail %q", detail)
		}
		if failing, _ := r.Failing(); failing != handsOver {
			t.Errorf("beside a receiver from %s: failing is %v", minimum, failing)
		}
		r.stop()
	}
}

func TestPasswordInURL(t *testing.T) {
	h := newHook(t, func(_ int, w http.ResponseWriter) { w.WriteHeader(http.StatusUnauthorized) })
	r := newRig(t, Config{Receivers: []Receiver{{Name: "a", Kind: KindAlertmanager, Address: strings.Replace(h.URL, "//", "//ann:se%23cret@", 1)}}}).run()
	r.Send(fire)
	if d := r.delivery(); d.Err == nil || strings.Contains(d.Err.Error(), "cret") {
		t.Errorf("found the error %v, expected one without the password", d.Err)
	}
	if user, password, _ := (&http.Request{Header: h.heads[0]}).BasicAuth(); user != "ann" || password != "se#cret" {
		t.Errorf("found %q with the password %q", user, password)
	}
}

func TestChatMessage(t *testing.T) {
	e := Event{Cluster: "prod", Cause: "down", Severity: policy.Critical, Alarm: "```\n<!channel> @here & <http://x|y>", Command: "pharos status"}
	want := "🔴 Critical\n```\n[prod] down: '''\\u000a&lt;!channel&gt; @\u200bhere &amp; &lt;http://x|y&gt;\n```\nNext step:\n```\npharos status\n```"
	if got := chatMessage(e); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	e.State, e.Alarm, e.Command = Cleared, strings.Repeat("€<", 2000), strings.Repeat("x", maxChatCommand+1)
	if got := chatMessage(e); len(got) > 2000 || !utf8.ValidString(got) || !strings.HasPrefix(got, "✅ Resolved") || !strings.HasSuffix(got, "…\n```") {
		t.Errorf("got %q", got)
	}
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func TestAlertmanagerFollowsTheActiveAlarms(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, Config{Receivers: []Receiver{{Name: "oncall", Kind: KindAlertmanager, Address: "http://alerts.example/prefix/", MinSeverity: policy.Critical}}})
		requests := make(chan string, 1000)
		r.queues[0].current().(*alertmanager).client.Transport = roundTripper(func(req *http.Request) (*http.Response, error) {
			var alerts []postableAlert
			if err := json.NewDecoder(req.Body).Decode(&alerts); err != nil || req.URL.Path != "/prefix/api/v2/alerts" {
				t.Errorf("%s: %v", req.URL, err)
			}
			var states []string
			for _, a := range alerts {
				states = append(states, map[bool]string{true: "+", false: "-"}[a.EndsAt.IsZero()]+a.Labels.Severity)
			}
			slices.Sort(states)
			requests <- strings.Join(states, " ")
			return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(""))}, nil
		})
		r.run()
		defer r.stop()
		for i, step := range []struct {
			active  []Event
			sends   bool
			seconds int
			want    []string
		}{
			{[]Event{withSeverity(Raised, policy.Warning, "")}, true, 5, []string{""}},
			{[]Event{fire}, true, 65, []string{"+critical", "+critical", "+critical"}},
			{[]Event{withSeverity(Raised, policy.Warning, policy.Critical)}, true, 5, []string{"+warning -critical"}},
			{nil, true, 35, []string{"-warning", ""}},
			{[]Event{fire}, true, 5, []string{"+critical"}},
			{nil, false, 65, nil}, // another node has taken over
			{nil, true, 5, []string{""}},
		} {
			for range step.seconds {
				r.SetActive(step.active, step.sends)
				time.Sleep(time.Second)
			}
			var got []string
			for len(requests) > 0 {
				got = append(got, <-requests)
			}
			if !slices.Equal(got, step.want) {
				t.Errorf("step %d: got the requests %q, want %q", i, got, step.want)
			}
		}
	})
}

// An event that another receiver has accepted is not repeated, so a single rejection is a loss.
func TestRejectionRaisesAnAlarm(t *testing.T) {
	bad := newHook(t, func(_ int, w http.ResponseWriter) { w.WriteHeader(http.StatusUnauthorized) })
	r := newRig(t, Config{Receivers: []Receiver{
		{Name: "chat", Kind: KindSlack, Address: newHook(t, nil).URL},
		{Name: "pager", Kind: KindWebhook, Address: bad.URL},
	}}).run()
	r.Send(fire)
	r.delivery()
	r.delivery()
	if alarms := r.Alarms(); len(alarms) != 1 || !strings.Contains(alarms[0].Error, "pager: ") {
		t.Errorf("found the alarms %+v, expected one about the pager", alarms)
	}
}
