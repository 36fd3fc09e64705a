package config

import (
	"net/netip"
	"slices"
	"time"

	"github.com/scloudstack/pharos/internal/alert"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/probe/link"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/store"
)

// settingsReader turns the merged YAML tree into Settings. It reads a section after those that it
// refers to, whatever their order in the files.
type settingsReader struct {
	*decoder
	opt Options
	dir string
	s   *Settings

	nodeSection      *yamlNode // section node, or nil
	sites            map[policy.SiteID]*policy.Site
	siteNames        []string
	sitesInvalid     bool // suppresses errors about unknown sites
	servicesInvalid  bool // suppresses errors about plans for all services
	nodeRoles        *Roles
	firstPlaceholder *yamlNode // first address to listen on with addressPlaceholder, or nil
	zonesInvalid     bool
	zoneNames        []string
	zoneKeyNodes     map[string]*yamlNode // by the name of the key files
	zoneSet          map[string]bool
	secondaries      map[string]*secondary
	targets          []checkedTarget               // targets of all nodes, without duplicates
	announcements    map[netip.Addr]announcement   // by endpoint address
	serviceNodes     map[string]*yamlNode          // by service name
	checkAddresses   []checkedAddress              // validated when all services are known
	addressChecks    map[netip.Addr][]serviceCheck // checks of the services with an endpoint address
	hostUses         map[string]hostUse            // by host
	checks           []*check                      // all that are valid
	steered          []string                      // names of all services, sorted
	servicesAt       map[string][]*policy.Service  // by the address or host that they check
	urlFiles         []urlSource                   // read once this node is known
	namedPaths       []string                      // all files and directories that keys name
	storeNames       []string
	storeLocks       map[string]store.Lock
	keyFile          string // encryption.key_file
}

// readAll reads the whole configuration.
func (r *settingsReader) readAll(root *yamlNode) {
	r.sites = make(map[policy.SiteID]*policy.Site)
	r.announcements = make(map[netip.Addr]announcement)
	r.addressChecks = make(map[netip.Addr][]serviceCheck)
	r.serviceNodes = make(map[string]*yamlNode)
	r.hostUses = make(map[string]hostUse)
	r.zoneKeyNodes = make(map[string]*yamlNode)
	r.zoneSet = make(map[string]bool)
	r.s.Replication.Stores = make(map[string]replication.Settings)
	r.s.Cluster = Cluster{Port: defaultClusterPort, StampPort: link.DefaultPort, StorePort: defaultStorePort}
	r.s.Alarms = alert.Config{HeartbeatEvery: defaultHeartbeat}
	r.s.Audit = Audit{Keep: defaultAuditKeep, Most: defaultAuditMost}
	r.s.Policy = &policy.Config{
		Cluster:     defaultClusterName,
		Targets:     make(map[policy.TargetID]policy.Target),
		RejoinAfter: 10 * time.Minute,
		VoteTTL:     defaultVoteTTL,
		Observers:   defaultObservers,
		Digest:      [8]byte(r.s.digest[:8]),
	}
	r.sitesInvalid = slices.ContainsFunc(root.fields, func(f field) bool { return words.Suggest(f.key, []string{"sites"}) != "" })
	r.applyDefaults(root)
	r.addStandaloneDefaults(root)
	r.object(root, "",
		optional("node", r.node),
		optional("mode", r.oneOf(&r.s.Observe, choice[bool]{"serve", false}, choice[bool]{"observe", true})),
		optional("observe", r.observe),
		optional("cluster", r.cluster),
		optional("sites", r.sitesSection),
		optional("nodes", r.nodesSection),
		optional("links", r.linksSection),
		optional("alarms", r.alarms),
		optional("audit", r.audit),
		optional("api", r.api),
		optional("dns", r.dns),
		optional("haproxy_agent", func(v *yamlNode) {
			r.object(v, "haproxy_agent", required("port", r.integer(&r.s.AgentPort, 1, 65535)))
		}),
		optional("databases", r.databasesSection),
		optional("defaults", func(*yamlNode) {}), // read as a part of each service
		optional("services", r.servicesSection),
		optional("safety", r.safety),
		optional("stores", r.storesSection),
		optional("encryption", func(v *yamlNode) { r.object(v, "encryption", required("key_file", r.file(&r.keyFile))) }),
		optional("datasets", r.datasetsSection),
		optional("plans", r.plansSection),
		optional("bgp", func(*yamlNode) {}), // read below, because it depends on this node
		// The loader has read and removed it, so only Schema gets here.
		optional("include", func(v *yamlNode) { r.eachItem(v, "file names", true, r.file(new(string))) }),
	)
	r.setRedirectNames()
	r.validateNodeAddresses(root)
	r.identifyNode(root)
	r.omitSecrets()
	r.readURLFiles()
	r.readZoneKeys()
	r.replacePlaceholders()
	r.leavePorts()
	r.setSocket(root)
	r.setDNSDefaults(root)
	r.setTransfer()
	r.setUpdates(root)
	r.setReplication(root)
	r.validateNeededDatasets()
	r.setPlans(root)
	r.setDrills(root)
	r.setPromotion(root)
	r.validatePublishers()
	r.validateCheckAddresses()
	r.bgp(root.get("bgp"))
	r.setHosts()
	r.selectTargets()
	if len(r.errors) == 0 {
		r.addWarnings(root)
	}
}

// selectTargets selects the targets that this node checks: all endpoints, and the requirements of
// its own site.
func (r *settingsReader) selectTargets() {
	s := r.s
	skip := make(map[policy.TargetID]bool)
	for _, site := range s.Policy.Sites {
		for _, q := range site.Requires {
			skip[q.Target] = true
		}
	}
	for _, site := range s.Policy.Sites {
		for _, q := range site.Requires {
			if site.ID == s.Node.Site {
				skip[q.Target] = false
				// Several sites may require the same target, each through its own uplink.
				t := s.Policy.Targets[q.Target]
				t.Site = site.ID
				s.Policy.Targets[q.Target] = t
			}
		}
	}
	for _, service := range s.Policy.Services {
		for _, e := range service.Endpoints {
			for _, at := range e.At {
				for _, id := range at.Targets {
					skip[id] = false
				}
			}
		}
	}
	if !s.Node.Roles.Probe {
		return
	}
	for _, t := range r.targets {
		if !skip[t.ID] {
			s.Targets = append(s.Targets, t.Target)
			r.validateFiles(t.check, t.Target)
		}
	}
}

// addWarnings reports settings that are valid but probably a mistake.
func (r *settingsReader) addWarnings(root *yamlNode) {
	r.warnQuorum(root)
	r.warnCluster(root)
	r.warnLinks(root)
	r.warnCopies(root)
	r.warnSecondaries()
	r.warnOwnAnswers(root)
	r.warnDatabasePorts()
	r.warnUnusedDefaults(root)
	for _, s := range r.s.Policy.Services {
		r.warnService(r.serviceNodes[string(s.ID)], s)
	}
	if v := root.get("cluster").get("cold_start"); v != nil && r.s.Policy.ColdStart == policy.ColdStartServe && r.hasSeveralMetros() {
		r.warnf(v, "serve can undo a failover by a remote site that is still unreachable when the others start")
	}
}
