package lag

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/scloudstack/pharos/database"
)

func TestMetricsOfPrimaries(t *testing.T) {
	const primaries, synchronous = "pharos_database_primaries", "pharos_database_synchronous"
	replica := Member{Site: "b", Role: database.Replica}
	for name, tt := range map[string]struct {
		members []Member
		want    map[string]float64
	}{
		"asynchronous": {[]Member{{Role: database.Primary}, replica}, map[string]float64{primaries: 1, synchronous: 0}},
		"synchronous":  {[]Member{{Role: database.Primary, Required: 1}, replica}, map[string]float64{primaries: 1, synchronous: 1}},
		"unconfirmed":  {[]Member{{Role: database.Primary, Required: 1, Unconfirmed: time.Unix(1, 0)}}, map[string]float64{primaries: 1, synchronous: 0}},
		"two":          {[]Member{{Role: database.Primary}, {Site: "b", Role: database.Primary}}, map[string]float64{primaries: 2}},
		"none":         {[]Member{{Role: database.Replica, Reason: NoPrimary}}, map[string]float64{primaries: 0}},
		"not measured": {[]Member{{Role: database.Primary, Reason: NotMeasured}, replica}, map[string]float64{}},
	} {
		reg := prometheus.NewRegistry()
		reg.MustRegister(Collector(func() []Status { return []Status{{Database: "orders", Members: tt.members}} }))
		families, err := reg.Gather()
		if err != nil {
			t.Fatal(err)
		}
		got := map[string]float64{}
		for _, f := range families {
			if f.GetName() != "pharos_database_known" {
				got[f.GetName()] = f.Metric[0].Gauge.GetValue()
			}
		}
		if diff := cmp.Diff(tt.want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}
