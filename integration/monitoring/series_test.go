package monitoring

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// minutes is the length of each scenario, which has one sample per minute.
const minutes = 40

// sites has the site of each node. The site sc has two nodes.
var sites = map[string]string{"a": "sa", "b": "sb", "c": "sc", "d": "sc"}

const (
	all    = "abcd"
	absent = "stale"
)

// healthy has the series that all nodes export while nothing is wrong.
const healthy = `
up 1
pharos_status_available 1
pharos_waiting_for_peers 0
pharos_quorum_margin 1
pharos_quorum_voting_sites 3
pharos_service_up{service="shop"} 1
pharos_service_redundant{service="shop"} 1
pharos_service_drained_endpoints{service="shop"} 0
pharos_database_writable{database="orders"} 1
pharos_replication_rpo_seconds{dataset="files",target="vault"} 10
pharos_replication_rpo_goal_seconds{dataset="files",target="vault"} 60
pharos_config_last_reload_failed 0
pharos_config_unconfirmed 0
pharos_disk_failing 0
pharos_alert_deliveries_total{receiver="webhook",result="given-up"} 0
pharos_observations_lost_total 0
pharos_probe_late_total 0
pharos_probe_checks_total{kind="http",outcome="success"} +600`

// cluster has the samples of a scenario, by node and series. Its methods change the minutes from and to, inclusive.
type cluster struct {
	samples  map[string]map[string][]string
	from, to int
}

// newCluster returns a healthy cluster, whose methods change all minutes from the third on.
func newCluster() cluster {
	c := cluster{map[string]map[string][]string{"a": {}, "b": {}, "c": {}, "d": {}}, 0, minutes}
	for node, site := range sites {
		c.set(all, fmt.Sprintf(`pharos_site_reachable{site=%q} 1
			pharos_site_drained{site=%[1]q} 0
			pharos_site_lost{site=%[1]q} 0
			pharos_endpoint_up{service="shop",site=%[1]q,endpoint="192.0.2.1"} 1`, site))
		c.set(except(node), reachable(node, 1))
	}
	c.set(all, healthy)
	return c.during(2, minutes)
}

func (c cluster) during(from, to int) cluster { return cluster{c.samples, from, to} }

// set changes series of some nodes. Each line has a series and its value, or +N for a counter that grows by N per minute.
func (c cluster) set(nodes string, lines ...string) {
	for line := range strings.Lines(strings.TrimSpace(strings.Join(lines, "\n"))) {
		series, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		for node := range strings.SplitSeq(nodes, "") {
			if c.samples[node][series] == nil {
				c.samples[node][series] = slices.Repeat([]string{absent}, minutes+1)
			}
			for m := c.from; m <= minutes; m++ {
				var step int
				if _, err := fmt.Sscanf(value, "+%d", &step); err == nil {
					c.samples[node][series][m] = fmt.Sprint(step * (min(m, c.to) - c.from + 1))
				} else if m <= c.to {
					c.samples[node][series][m] = value
				}
			}
		}
	}
}

// failScrapes removes all series of some nodes.
func (c cluster) failScrapes(nodes string) {
	for node := range strings.SplitSeq(nodes, "") {
		for series := range c.samples[node] {
			c.set(node, series+" "+absent)
		}
	}
	c.set(nodes, "up 0")
}

// cutOff separates the only node of a site from the others. Prometheus still reaches it.
func (c cluster) cutOff(node string) {
	c.set(except(node), reachable(node, 0), fmt.Sprintf(`pharos_site_reachable{site=%q} 0`, sites[node]), "pharos_quorum_margin 0")
	c.set(node, "pharos_quorum_margin -1")
	for other := range strings.SplitSeq(except(node), "") {
		c.set(node, reachable(other, 0), fmt.Sprintf(`pharos_site_reachable{site=%q} 0`, sites[other]))
	}
}

// stop stops a node. The last one of a site takes the site with it.
func (c cluster) stop(node string) {
	c.set(except(node), reachable(node, 0))
	if sites[node] != "sc" {
		c.cutOff(node)
	}
	c.failScrapes(node)
}

func except(node string) string { return strings.ReplaceAll(all, node, "") }

func reachable(node string, value int) string {
	return fmt.Sprintf(`pharos_cluster_node_reachable{node=%q,site=%q} %d`, node, sites[node], value)
}

func warning(code, cause string) string {
	return fmt.Sprintf(`pharos_alarm{alarm=%q,code=%q,level="warning",acknowledged="false"} 1`, cause, code)
}

func critical(code, cause string) string {
	return strings.Replace(warning(code, cause), `"warning"`, `"critical"`, 1)
}

// input returns the series for promtool, with the labels of their targets.
func (c cluster) input(name string) (list []map[string]string) {
	for _, node := range slices.Sorted(maps.Keys(c.samples)) {
		for series, values := range c.samples[node] {
			metric, labels, _ := strings.Cut(strings.TrimSuffix(series, "}"), "{")
			list = append(list, map[string]string{
				"series": fmt.Sprintf(`%s{job="pharos",cluster=%q,instance=%q,%s}`, metric, name, node, labels),
				"values": strings.Join(values, " "),
			})
		}
	}
	return list
}
