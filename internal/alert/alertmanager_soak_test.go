package alert

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"slices"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/policy"
)

func TestRealAlertmanager(t *testing.T) {
	tier.System(t)
	dir, address := t.TempDir(), testkit.FreeAddress(t).String()
	testkit.WriteFiles(t, dir, map[string]string{"config.yml": "route: {receiver: none}\nreceivers: [{name: none}]\n"})
	start := func() (stop func()) {
		cmd := exec.Command("prometheus-alertmanager", "--config.file="+dir+"/config.yml", "--storage.path="+dir, "--web.listen-address="+address, "--cluster.listen-address=")
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		return func() { _, _ = cmd.Process.Kill(), cmd.Wait() }
	}
	stop := start()
	defer func() { stop() }()
	r := newRig(t, Config{Receivers: []Receiver{{Name: "oncall", Kind: KindAlertmanager, Address: "http://" + address}}}).run()
	client := newClient()
	defer client.CloseIdleConnections()
	expect := func(active []Event, want ...string) {
		t.Helper()
		testkit.Within(t, 2*repeatEvery, func() error {
			r.SetActive(active, true)
			resp, err := client.Get("http://" + address + alertsPath)
			if err != nil {
				return err
			}
			defer resp.Body.Close()
			var alerts []postableAlert
			if err := json.NewDecoder(resp.Body).Decode(&alerts); err != nil {
				return err
			}
			var got []string
			for _, a := range alerts {
				got = append(got, a.Labels.Severity+" "+a.Labels.ID+a.Annotations["summary"])
			}
			slices.Sort(got)
			if !slices.Equal(got, want) {
				return fmt.Errorf("found the alerts %q, expected %q", got, want)
			}
			return nil
		})
	}
	warning := withSeverity(Raised, policy.Warning, "")
	warning.Since, warning.Alarm = time.Now().Add(time.Hour), "a wrong clock, and no UTF-8: \xff"
	expect([]Event{warning}, "warning shop is down")
	expect([]Event{fire}, "critical shop is down")
	stop() // loses all alerts
	stop = start()
	expect([]Event{fire}, "critical shop is down")
	expect(nil)
	expect([]Event{fire}, "critical shop is down")
	for _, id := range []string{"1:", "2:"} {
		e := withSeverity(Happened, policy.Warning, "")
		e.ID = id
		r.Send(e)
	}
	expect(nil, "warning 1:shop is down", "warning 2:shop is down")
	r.wantCount(r.metrics.deliveries.WithLabelValues("oncall", "given-up"), 0)
}
