package config

import (
	"errors"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/store"
)

const defaultStorePort = 7948

// storesSection reads the buckets and directories of datasets.
func (r *settingsReader) storesSection(n *yamlNode) {
	r.storeLocks = map[string]store.Lock{}
	r.eachNamed(n, "store", func(name string, v *yamlNode) {
		var s replication.Settings
		var lock store.Lock
		r.object(v, "stores.NAME",
			optional("site", r.siteRef((*policy.SiteID)(&s.Site))),
			optional("node", r.nodeRef(&s.Node)),
			optional("dir", r.file(&s.Dir)),
			optional("shared", r.boolean(&s.Shared)),
			optional("s3", func(v *yamlNode) { r.s3(&s.S3, v) }),
			optional("lock", r.duration(&lock.Period, time.Minute, 3650*24*time.Hour)),
			optional("lock_mode", r.oneOf(&lock.Governance, choice[bool]{"compliance", false}, choice[bool]{"governance", true})),
		)
		if v.kind != mapping {
			return
		}
		if v.has("dir") == v.has("s3") {
			r.errorf(v, `expected either "dir" or "s3"`)
		}
		r.reject(v, "node", v.has("s3"), `has no meaning beside "s3": every node can reach a bucket`)
		r.reject(v, "shared", !v.has("dir"), `requires "dir": every node can reach a bucket`)
		r.reject(v, "lock", v.has("dir"), `found a directory, expected "s3": only a bucket with Object Lock can lock objects`)
		r.reject(v, "lock_mode", !v.has("lock"), `requires "lock"`)
		r.reject(v, "site", v.has("node"), `has no meaning beside "node", which has a site`)
		if i := slices.IndexFunc(r.s.Nodes, func(n Node) bool { return string(n.Name) == s.Node }); i >= 0 {
			s.Site = string(r.s.Nodes[i].Site)
		}
		r.s.Replication.Stores[name], r.storeLocks[name] = s, lock
		r.storeNames = append(r.storeNames, name)
	})
}

// validateStorePorts rejects a node that would serve its directories on a port that a node of its host uses.
func (r *settingsReader) validateStorePorts(root *yamlNode) {
	used := map[netip.AddrPort]policy.NodeID{}
	for _, n := range r.s.Nodes {
		used[netip.AddrPortFrom(n.Address, n.Port)] = n.Name
	}
	for _, n := range r.s.Nodes {
		if len(r.s.Replication.Served(string(n.Name)).Stores) == 0 {
			continue
		}
		if other, taken := used[n.StoreAddress()]; taken {
			r.errorf(root.get("nodes").get(string(n.Name)), "would serve its directories on %s, which node %s uses: set another store_port", n.StoreAddress(), other)
		}
		used[n.StoreAddress()] = n.Name
	}
}

// nodeRef reads the name of a configured node.
func (r *settingsReader) nodeRef(dst *string) decodeFunc {
	return r.withText(func(n *yamlNode, name string) {
		if r.knows(n, "node", name, r.nodeNames()) {
			*dst = name
		}
	})
}

func (r *settingsReader) nodeNames() []string {
	return words.Each(r.s.Nodes, func(m Node) string { return string(m.Name) })
}

func (r *settingsReader) s3(s *store.S3, n *yamlNode) {
	r.object(n, "stores.NAME.s3",
		required("endpoint", r.urlWithoutTemplate(&s.Endpoint)),
		required("bucket", r.text(&s.Bucket)),
		optional("credentials_file", r.file(&s.CredentialsFile)),
		optional("profile", func(v *yamlNode) {
			r.text(&s.Profile)(v)
			r.s.fileNames[v.path()] = v.at
		}),
		optional("region", r.text(&s.Region)),
		optional("ca_file", r.file(&s.CAFile)),
		optional("style", r.oneOf(&s.VirtualHost, choice[bool]{"path", false}, choice[bool]{"virtual-host", true})),
	)
	r.reject(n, "profile", !n.has("credentials_file"), `requires "credentials_file": the role of the host has no profiles`)
	r.reject(n, "bucket", strings.Contains(s.Bucket, "/"), "found %s, expected the name of a bucket without a folder: datasets name folders", s.Bucket)
}

// UnknownProfiles returns the stores whose credentials file lacks their profile. It skips files that can't be read: only
// some hosts have them. Load does not check this, so a changed file never keeps a node from starting.
func (s *Settings) UnknownProfiles() (found policy.Problems) {
	for _, name := range slices.Sorted(maps.Keys(s.Replication.Stores)) {
		bucket, key := s.Replication.Stores[name].S3, "profile"
		if bucket.Profile == "" {
			key = "credentials_file"
		}
		if err := store.CheckCredentials(bucket); errors.Is(err, store.ErrProfile) {
			found = append(found, s.FileProblem("stores."+name+".s3."+key, err))
		}
	}
	return found
}
