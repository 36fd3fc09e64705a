package monitoring

const (
	shopDown      = `pharos_service_up{service="shop"} 0`
	shopUnknown   = `pharos_service_up{service="shop"} ` + absent
	noRedundancy  = `pharos_service_redundant{service="shop"} 0`
	noWrites      = `pharos_database_writable{database="orders"} 0`
	copyLate      = `pharos_replication_rpo_seconds{dataset="files",target="vault"} 90`
	endpointBDown = `pharos_endpoint_up{service="shop",site="sb",endpoint="192.0.2.1"} 0`
)

// scenario is an incident or planned work, with all alerts that fire at any time, and their labels.
type scenario struct {
	name   string
	play   func(c cluster)
	alerts []string
}

// everywhere returns a scenario in which all nodes export the same series.
func everywhere(name, alert string, series ...string) scenario {
	return scenario{name, func(c cluster) { c.set(all, series...) }, []string{alert}}
}

// only returns a scenario in which one node exports other series.
func only(name, alert string, series ...string) scenario {
	return scenario{name, func(c cluster) { c.set("a", series...) }, []string{alert}}
}

var plannedWork = []scenario{
	{"nothing happens", func(cluster) {}, nil},
	{"rolling upgrade without pauses", func(c cluster) {
		for i, node := range []string{"d", "c", "b", "a"} {
			at := 2 + 5*i
			c.during(at, at+3).set(except(node), warning("database-failover-impossible", "database/orders/failover/few-voters"), warning("plan-would-fail", "plan/p"))
			c.during(at, at+3).stop(node)
			c.during(at+4, at+4).set(node, "pharos_waiting_for_peers 1", "pharos_probe_late_total +900", shopDown)
		}
	}, nil},
	{"drain of a site, whose servers are then stopped", func(c cluster) {
		drain(c)
		c.during(10, minutes).set(all, endpointBDown, warning("database-lag-unknown", "database/orders/sb"), warning("site-down", "site/sb"))
		c.during(20, 27).stop("b")
	}, nil},
	{"drain of a node, which is then stopped", func(c cluster) {
		c.set(all, `pharos_cluster_node_drained{node="d",site="sc"} 1`)
		c.stop("d")
	}, nil},
	{"reload of one node after the other", func(c cluster) {
		c.during(2, 20).set("bcd", `pharos_cluster_node_differs{node="a",what="configuration"} 1`)
		c.during(2, 7).set("a", "pharos_config_unconfirmed 1")
		c.during(10, 11).set("b", "pharos_config_last_reload_failed 1")
	}, nil},
	{"switchover and failback, each with a confirmation and under a minute without writes", func(c cluster) {
		c.during(2, 10).set(all, warning("run-waiting", "plan/run/p-1"))
		blockWrites(c.during(11, 11))
		blockWrites(c.during(14, 14))
	}, nil},
	{"two voting sites", func(c cluster) {
		c.during(0, minutes).set(all, "pharos_quorum_margin 0", "pharos_quorum_voting_sites 2")
	}, nil},
}

func drain(c cluster) {
	c.set(all, `pharos_site_drained{site="sb"} 1`, `pharos_service_drained_endpoints{service="shop"} 1`, noRedundancy,
		warning("database-runs-alone", "database/orders/failover/runs-alone"), warning("plan-would-fail", "plan/p"))
}

func blockWrites(c cluster) {
	c.set(all, shopDown, noWrites, critical("run-blocks-writes", "plan/run/p-1"))
}

var faults = []scenario{
	everywhere("service down", `PharosServiceDown service="shop"`, shopDown, noRedundancy, critical("service-down", "down")),
	only("one node answers with a dead endpoint", `PharosServiceDown service="shop"`, shopDown),
	everywhere("endpoint down", `PharosServiceWithoutRedundancy service="shop"`, endpointBDown, noRedundancy),
	everywhere("read-only primary", `PharosDatabaseAcceptsNoWrites database="orders"`, noWrites, critical("database-no-writes", "database/orders/writes/all")),
	everywhere("unreachable primary", `PharosDatabaseAcceptsNoWrites database="orders"`, `pharos_database_writable{database="orders"} `+absent,
		critical("database-primary-down", "database/orders/down"), warning("database-primary-unknown", "database/orders/primary")),
	everywhere("two primaries", `PharosDatabaseTwoPrimaries database="orders"`, noWrites, warning("database-several-primaries", "database/orders/primaries")),
	everywhere("paused run", `PharosRunPaused run="p-1"`, critical("run-paused", "plan/run/p-1")),
	everywhere("no confirmation of a run", `PharosRunWaiting run="p-1"`, warning("run-waiting", "plan/run/p-1")),
	everywhere("no approval of a switchover", `PharosRunWaiting run="p-1"`, warning("run-needs-approval", "plan/run/p-1")),
	everywhere("no confirmation behind the fence", `PharosRunBlocksWrites run="p-1"`, critical("run-waiting", "plan/run/p-1")),
	everywhere("slow failover", `PharosRunBlocksWrites run="p-1"`, warning("run-blocks-writes", "plan/run/p-1")),
	everywhere("failed requirement", `PharosSiteDown site="sb"`, warning("site-down", "site/sb"), endpointBDown, noRedundancy, copyLate,
		`pharos_alarm_effect{alarm="replication/files/vault",code="replication-late",explained_by="site/sb"} 1`),
	everywhere("standby down", `PharosStandbyDown`, warning("service-standby-down", "standby")),
	everywhere("no IPv6", `PharosWarningAlarm alarm="ipv6",code="service-family-down"`, warning("service-family-down", "ipv6")),
	everywhere("unknown health", `PharosServiceHealthUnknown service="shop"`, shopUnknown),
	everywhere("no checks", `PharosWarningAlarm alarm="a/probes",code="checks-not-running"`, warning("checks-not-running", "a/probes")),
	everywhere("no address", `PharosAddressMissing node="a"`, warning("address-missing", "a/listen/192.0.2.53")),
	only("zone without any version", `PharosZoneNotServed zone="example."`, `pharos_zone_source{zone="example.",source="none"} 1`),
	everywhere("hidden points", `PharosRecoveryPointsHidden dataset="files",target="vault"`, critical("replication-points-hidden", "replication/files/vault"), copyLate),
	everywhere("lost points", `PharosRecoveryPointsLost dataset="files",target="vault"`, critical("replication-points-lost", "replication/files/vault"), copyLate),
	everywhere("failed fence", `PharosCriticalAlarm alarm="plan/fence/orders/sa",code="database-fence-failed"`, critical("database-fence-failed", "plan/fence/orders/sa")),
	everywhere("isolated site", `PharosQuorumAtRisk`, "pharos_quorum_margin 0"),
	only("other answers", `PharosNodesAnswerDifferently`, `pharos_cluster_node_differs{node="b",what="answers"} 1`, `pharos_cluster_node_differs{node="c",what="answers"} 1`),
	everywhere("bad configuration", `PharosConfigurationRejected`, "pharos_config_last_reload_failed 1"),
	everywhere("no confirmation", `PharosConfigurationUnconfirmed`, "pharos_config_unconfirmed 1"),
	everywhere("rollback", `PharosConfigurationUnconfirmed`, warning("config-rolled-back", "a/went-back")),
	everywhere("bad zone", `PharosZoneNotServedFromFile zone="example."`, `pharos_zone_source{zone="example.",source="last-good"} 1`),
	only("notifications given up", `PharosNotificationsNotDelivered`, `pharos_alert_deliveries_total{receiver="webhook",result="given-up"} +1`),
	everywhere("receiver down", `PharosNotificationsNotDelivered`, warning("notifications-failing", "a/receivers"), warning("notifications-failing", "b/receivers")),
	only("late checks", `PharosNodeOverloaded instance="a"`, "pharos_probe_late_total +200"),
	only("lost results", `PharosNodeOverloaded instance="a"`, "pharos_observations_lost_total +1"),
	only("no status", `PharosNodeOverloaded instance="a"`, "pharos_status_available 0"),
	everywhere("lag", `PharosDatabaseRPOMissed database="orders"`, warning("database-rpo-missed", "database/orders/sb"), warning("database-lag-unknown", "database/orders/sc")),
	everywhere("late copy", `PharosDatasetRPOMissed dataset="files",target="vault"`, copyLate),
	everywhere("no copy", `PharosDatasetRPOMissed dataset="files",target="vault"`, `pharos_replication_rpo_seconds{dataset="files",target="vault"} `+absent),
	everywhere("failed renewal", `PharosCredentialsExpiring dataset="files"`, warning("replication-credentials", "replication-credentials/files/vault")),
	everywhere("short lock", `PharosLockBehind dataset="files"`, warning("replication-lock-behind", "replication-lock/files/vault")),
	everywhere("damaged source", `PharosSourceDamaged dataset="files"`, warning("replication-source-suspect", "replication-suspect/files/vault")),
	everywhere("mass deletion", `PharosCopyBlocked dataset="files"`, warning("replication-blocked", "replication/files/vault"), copyLate),
	everywhere("replica down", `PharosFailoverNotPossible database="orders"`, warning("database-runs-alone", "database/orders/failover/runs-alone")),
	everywhere("drill", `PharosDrillNotPassed code="drill-overdue",plan="p"`, warning("drill-overdue", "drill/p/overdue")),
	everywhere("obstacle", `PharosPlanNotReady plan="p"`, warning("plan-would-fail", "plan/p")),
	everywhere("router down", `PharosBGPSessionDown peer="10.1.0.2"`, warning("bgp-session-down", "a/bgp/10.1.0.2"), warning("bgp-session-down", "b/bgp/10.1.0.2")),
	{"switchover with over a minute without writes", func(c cluster) { blockWrites(c.during(2, 3)) }, []string{
		`PharosRunBlocksWrites run="p-1"`, `PharosServiceDown service="shop"`, `PharosDatabaseAcceptsNoWrites database="orders"`,
	}},
	{"down every other minute", func(c cluster) {
		for m := 2; m < minutes; m += 2 {
			c.during(m, m).set(all, shopDown)
		}
	}, []string{`PharosServiceFlapping service="shop"`}},
	{"node down", func(c cluster) { c.stop("d") }, []string{`PharosNodeMissing node="d",site="sc"`}},
	{"expired certificate", func(c cluster) { c.failScrapes("a") }, []string{`PharosNodeNotScraped node="a"`}},
	{"expired token", func(c cluster) { c.failScrapes(all) }, []string{`PharosMetricsMissing`}},
	{"full disk, and every third scrape fails", func(c cluster) {
		c.set("a", "pharos_disk_failing 1")
		for m := 3; m < minutes; m += 3 {
			c.during(m, m).failScrapes("a")
		}
	}, []string{`PharosDiskFailing instance="a"`}},
	{"waiting node", func(c cluster) {
		c.set("d", "pharos_waiting_for_peers 1", shopDown, critical("node-waiting", "waiting/d"), `pharos_cluster_node_differs{node="a",what="answers"} 1`)
		c.set("abc", `pharos_cluster_node_differs{node="d",what="answers"} 1`)
	}, []string{`PharosNodeWaitsForPeers instance="d"`}},
	{"single node", func(c cluster) {
		c.during(0, minutes).set("a", "pharos_quorum_margin "+absent, shopDown)
		for _, node := range []string{"b", "c", "d"} {
			delete(c.samples, node)
		}
	}, []string{`PharosServiceDown service="shop"`}},
}

var partitions = []scenario{
	{"site down", loseSite, []string{`PharosSiteMissing site="sb"`}},
	{"site down, and a fault that it does not explain", func(c cluster) {
		loseSite(c)
		c.set("acd", warning("link-degraded", "link/lease"))
	}, []string{`PharosSiteMissing site="sb"`, `PharosLinkOverBudget link="lease"`}},
	{"site declared lost", func(c cluster) {
		c.set(all, `pharos_site_lost{site="sb"} 1`, "pharos_quorum_voting_sites 2")
		c.stop("b")
	}, []string{`PharosQuorumAtRisk`}},
	{"drained site stays off", func(c cluster) {
		drain(c)
		c.stop("b")
	}, []string{`PharosQuorumAtRisk`}},
	{"a node that is cut off invents nothing", func(c cluster) {
		c.cutOff("a")
		c.set("a", shopDown, noWrites, copyLate, critical("database-primary-down", "database/orders/down"), warning("link-down", "link/dwdm"))
		c.during(20, minutes).set("bcd", shopUnknown)
	}, []string{`PharosSiteMissing site="sa"`, `PharosServiceHealthUnknown service="shop"`}},
	{"a node that is cut off hides nothing", func(c cluster) {
		c.cutOff("a")
		c.set("a", `pharos_site_drained{site="sa"} 1`, `pharos_service_drained_endpoints{service="shop"} 1`)
		c.set("bcd", shopDown, noWrites, copyLate, warning("replication-late", "replication/files/vault"))
	}, []string{
		`PharosSiteMissing site="sa"`, `PharosServiceDown service="shop"`, `PharosDatabaseAcceptsNoWrites database="orders"`,
		`PharosDatasetRPOMissed dataset="files",target="vault"`,
	}},
	{"two sites reach only the third", func(c cluster) {
		c.set("a", reachable("b", 0), `pharos_site_reachable{site="sb"} 0`, "pharos_quorum_margin 0")
		c.set("b", reachable("a", 0), `pharos_site_reachable{site="sa"} 0`, "pharos_quorum_margin 0")
		c.set(all, warning("link-down", "link/dwdm"))
	}, []string{`PharosLinkOverBudget link="dwdm"`, `PharosQuorumAtRisk`}},
	{"one site receives nothing from another", func(c cluster) {
		c.set("a", reachable("b", 0), `pharos_site_reachable{site="sb"} 0`, "pharos_quorum_margin 0")
	}, []string{`PharosQuorumAtRisk`}},
	{"all links are cut", func(c cluster) {
		c.cutOff("a")
		c.cutOff("b")
		c.set(all, "pharos_quorum_margin -1", warning("link-down", "link/dwdm"))
		c.set("cd", shopDown, noWrites, critical("database-primary-down", "database/orders/down"))
	}, []string{`PharosQuorumLost`}},
	{"two sites down", func(c cluster) {
		c.stop("a")
		c.stop("b")
		c.set("cd", "pharos_quorum_margin -1", shopDown, copyLate)
		c.failScrapes("ab")
	}, []string{`PharosQuorumLost`, `PharosServiceDown service="shop"`}},
}

func loseSite(c cluster) {
	c.set(all, endpointBDown, noRedundancy, copyLate, warning("site-down", "site/sb"),
		`pharos_replication_rpo_goal_seconds{dataset="files",target="store-b"} 60`,
		`pharos_alarm_effect{alarm="replication/files/vault",code="replication-late",explained_by="site/sb"} 1`)
	c.stop("b")
}
