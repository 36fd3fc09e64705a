package node

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/internal/alert"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/decide"
)

// chat is a webhook server. It rejects events until accepts is set.
type chat struct {
	*httptest.Server
	mu      sync.Mutex
	accepts bool
	refused []policy.NodeID // the sender of each rejected event
	taken   []string        // cause and state
	texts   []string        // of the same events
}

func newChat(t *testing.T) *chat {
	c := &chat{}
	c.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var e alert.Event
		if err := json.NewDecoder(r.Body).Decode(&e); err != nil {
			t.Errorf("the webhook is sent what is no event: %v", err)
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		if !c.accepts {
			c.refused = append(c.refused, e.Node)
			w.WriteHeader(http.StatusNotFound) // a refusal: it is not tried again within the 15 minutes
			return
		}
		c.taken = append(c.taken, e.Cause+" "+string(e.State))
		c.texts = append(c.texts, e.Alarm)
	}))
	t.Cleanup(c.Close)
	return c
}

func (c *chat) acceptAll() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.accepts = true
}

func (c *chat) has(what string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Contains(c.taken, what)
}

// notifying starts a node whose notifier does not wait. more are other keys of the section alarms.
func notifying(t *testing.T, web *chat, more string) *rig {
	t.Helper()
	r := newRig(t)
	r.extra = fmt.Sprintf("alarms: {webhook: %q%s}\n", web.URL, more)
	r.writeConfig()
	r.start()
	return r
}

// TestReceiverWithoutItsFile starts a node while the file with the URL of the webhook is empty. The node answers, raises
// an alarm, and uses the file once it has a URL.
func TestReceiverWithoutItsFile(t *testing.T) {
	t.Parallel()
	web := newChat(t)
	web.acceptAll()
	r := newRig(t)
	r.extra = "alarms: {webhook: {url_file: hook.url}}\n"
	r.write("hook.url", "")
	r.writeConfig()
	r.start()
	r.wantAnswer(addrA)
	r.wantAlarm("files/alarms", true)
	if text := rejected(t, r.reload(0)); !strings.Contains(text, "alarms.webhook.url_file: ") {
		t.Errorf("the reload was rejected with %s", text)
	}
	r.write("hook.url", web.URL)
	r.node.readMissing(t.Context()) // as every few seconds
	r.wantAlarm("files/alarms", false)
	testkit.Until(t, "the webhook gets the rejected reload", func() bool { return web.has("a1/reload raised") })
}

// TestNotificationIsSentUntilTaken has the webhook reject an alarm: it is sent again while the problem lasts. Syslog
// gets it once, and does not count as delivery.
func TestNotificationIsSentUntilTaken(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	web := newChat(t)
	syslog, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer syslog.Close()
	r := notifying(t, web, fmt.Sprintf(", syslog: %q", syslog.LocalAddr()))
	r.write("pharos.yaml", "nonsense: 1\n")
	if err := r.reload(0); err == nil {
		t.Fatal("an invalid configuration was loaded")
	}
	testkit.Until(t, "the alarm is rejected twice", func() bool {
		web.mu.Lock()
		defer web.mu.Unlock()
		return len(web.refused) >= 2
	})
	web.acceptAll()
	testkit.Until(t, "the alarm is taken", func() bool { return web.has("a1/reload raised") })
	r.writeConfig()
	if err := r.reload(0); err != nil {
		t.Fatal(err)
	}
	testkit.Until(t, "its end is sent", func() bool { return web.has("a1/reload cleared") })
	web.mu.Lock()
	defer web.mu.Unlock()
	// The rejections raise an alarm of their own, which is sent only if it lasts until the notifier's next round.
	const rejections = "a1/receivers"
	taken := slices.DeleteFunc(slices.Clone(web.taken), func(s string) bool { return strings.HasPrefix(s, rejections) })
	if want := []string{"a1/reload raised", "a1/reload cleared"}; !slices.Equal(taken, want) {
		t.Errorf("the webhook took %q, expected %q", web.taken, want)
	}
	if err := syslog.SetReadDeadline(time.Now().Add(testTimeout)); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"[pharos] a1/reload", "[pharos] cleared: a1/reload"} {
		message := make([]byte, 4096)
		n, _, err := syslog.ReadFrom(message)
		for err == nil && strings.Contains(string(message[:n]), rejections) {
			n, _, err = syslog.ReadFrom(message)
		}
		if err != nil || !strings.Contains(string(message[:n]), want) {
			t.Errorf("syslog received %q, %v, expected %q", message[:n], err, want)
		}
	}
}

// TestOtherNodeTakesOver has the webhook reject an alarm of a1 until b1 sends the notifications.
func TestOtherNodeTakesOver(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes seconds")
	}
	web := newChat(t)
	c := newTestCluster(t)
	a := c["a1"]
	valid, err := os.ReadFile(a.configPath())
	if err != nil {
		t.Fatal(err)
	}
	a.write("pharos.yaml", string(valid)+fmt.Sprintf("alarms: {webhook: %q}\n", web.URL))
	c.start(t, "a1", "b1", "r1")
	a.write("pharos.yaml", "nonsense: 1\n")
	if err := a.reload(0); err == nil {
		t.Fatal("an invalid configuration was loaded")
	}
	refused := func(node policy.NodeID) func() bool {
		return func() bool {
			web.mu.Lock()
			defer web.mu.Unlock()
			return slices.Contains(web.refused, node)
		}
	}
	testkit.Until(t, "a1 sends the alarm", refused("a1"))
	// The sender reports this by itself after 30 s.
	if _, err := a.node.loop.query(t.Context(), func(l *loop, _ time.Time) bool {
		l.step(decide.NotifierStatus{Failing: true})
		return true
	}); err != nil {
		t.Fatal(err)
	}
	testkit.Until(t, "b1 sends the alarm", refused("b1"))
	web.acceptAll()
	testkit.Until(t, "the alarm is taken", func() bool { return web.has("a1/reload raised") })
}

func TestFailoverAndReturnAreReported(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	web := newChat(t)
	web.acceptAll()
	r := notifying(t, web, "")
	r.wantAnswer(addrA)
	r.cityA.down.Store(true)
	testkit.Until(t, "the failover is reported", func() bool { return web.has("failover happened") })
	r.cityA.down.Store(false)
	testkit.Until(t, "the return is reported", func() bool { return web.has("return happened") })
	web.mu.Lock()
	defer web.mu.Unlock()
	texts := strings.Join(web.texts, "\n")
	for _, want := range []string{"shop failed over from city-a to city-b: 503 from ", "shop returned from city-b to city-a"} {
		if strings.Count(texts, want) != 1 {
			t.Errorf("expected %q once in\n%s", want, texts)
		}
	}
}
