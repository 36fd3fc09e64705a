package web

import (
	"fmt"
	"strings"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/zones/serial"
)

// secondaries returns each secondary with the state of its worst zone.
func (s *state) secondaries() any {
	var list []meterData
	for _, server := range serial.Servers(s.Secondaries) {
		m := meterData{Name: server.Name, Text: server.Address(), Value: string(server.State)}
		if !server.Healthy() {
			m.Note = fmt.Sprintf("%d of %s in sync. %s: %s.", server.InSync, words.Count(server.Zones, "zone"), strings.TrimSuffix(server.Zone, "."), server.Text(s.now()))
		}
		if server.Overdue(s.now()) {
			m.Level = policy.Warning
		}
		list = append(list, m)
	}
	return list
}
