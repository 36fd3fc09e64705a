package doctor

import (
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"testing"

	"github.com/scloudstack/pharos/integration/testkit"
)

const notifyCommand = "pharos doctor alarms --notify"

func TestReceiversAreOnlyReachedByDefault(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { t.Errorf("unexpected request for %s", r.URL) }))
	defer server.Close()
	untrusted := httptest.NewUnstartedServer(http.NotFoundHandler())
	untrusted.Config.ErrorLog = log.New(io.Discard, "", 0)
	untrusted.StartTLS()
	defer untrusted.Close()
	undelivered := row{"... delivery", NotTested, "no notification was sent", notifyCommand}
	for section, want := range map[string][]row{
		`webhook: "` + server.URL + `"`:     {{"webhook", OK, "accepts connections", ""}, undelivered},
		`webhook: "` + untrusted.URL + `"`:  {{"webhook", Failed, "...certificate...", receiverRemedy}},
		`webhook: "http://127.0.0.1:$PORT"`: {{"webhook", Failed, "...connection refused", receiverRemedy}},
		`exec: [/bin/sh]`:                   {{"exec", OK, "/bin/sh is installed", ""}, undelivered},
		`exec: [$DIR/page]`:                 {{"exec", Failed, "...no such file...", "install .../page, executable for the user of the node"}},
		`syslog: "127.0.0.1:$PORT", heartbeat: "` + server.URL + `"`: {
			{"syslog", NotTested, "...", notifyCommand}, {"heartbeat", OK, "accepts connections", ""},
		},
	} {
		expect(t, newFolder(t).load(single("probe")+"alarms: {"+section+"}"), "alarms", want...)
	}
}

func TestNotifySendsAnEvent(t *testing.T) {
	t.Parallel()
	f := newFolder(t)
	in := f.load(single("probe") + `
alarms:
  receivers:
    broken: {exec: [/bin/sh, -c, "cat >/dev/null; exit 3"]}
    pager: {exec: [/bin/sh, -c, "cat >$DIR/event"], min_severity: critical}`)
	in.Notify = true
	expect(t, in, "alarms", row{"broken", Failed, "...exit status 3...", receiverRemedy}, row{"pager", OK, "has accepted a test notification", ""})
	event, err := os.ReadFile(f.path("event"))
	must(t, err)
	must(t, testkit.Shows(string(event), `..."severity":"critical"...`))
	must(t, testkit.Shows(string(event), "...test of the receiver pager by pharos doctor on a: nothing is wrong..."))
}
