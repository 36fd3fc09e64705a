package config

import (
	"cmp"
	"fmt"
	"net/netip"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/policy"
)

// node reads the settings that may differ between nodes.
func (r *settingsReader) node(n *yamlNode) {
	r.nodeSection = n
	var roles Roles
	r.object(n, "node",
		optional("name", r.name((*string)(&r.s.Node.Name), "node")),
		optional("data_dir", r.text(&r.s.DataDir)),
		optional("key_file", r.file(&r.s.KeyFile)),
		optional("roles", func(v *yamlNode) { r.roles(&roles)(v); r.nodeRoles = &roles }),
	)
}

func (r *settingsReader) observe(n *yamlNode) {
	r.object(n, "observe",
		optional("compare", r.distinct(&r.s.Compare, "addresses of live DNS servers", false,
			func(a *netip.AddrPort) decodeFunc { return r.addrPort(a, 53) })),
	)
	if !r.s.Observe {
		r.errorf(n, "requires mode: observe")
	}
}

// identifyNode determines which node this is, and its data directory.
func (r *settingsReader) identifyNode(root *yamlNode) {
	at := cmp.Or(r.nodeSection.get("name"), root)
	given, from := r.opt.Node, "--node"
	if given == "" {
		given, from = r.opt.Getenv("PHAROS_NODE"), "PHAROS_NODE"
	}
	if given != "" {
		at = &yamlNode{}
		if reason := nameProblem(given); reason != "" {
			r.errors = append(r.errors, finding{text: fmt.Sprintf("%s: %q is not a valid node name: %s", from, abbreviate(given), reason)})
			return
		}
		r.s.Node.Name = policy.NodeID(given)
	}
	r.setDataDir()
	r.findNode(root, at, from)
}

func (r *settingsReader) setDataDir() {
	r.s.DataDir = r.opt.chooseDataDir(r.s.DataDir, r.dir)
	r.s.KeyFile = cmp.Or(r.s.KeyFile, filepath.Join(r.s.DataDir, "node.key"))
}

// chooseDataDir returns the data directory. inFile is node.data_dir in the configuration in dir, or "".
func (o Options) chooseDataDir(inFile, dir string) string {
	if inFile != "" && !filepath.IsAbs(inFile) {
		inFile = filepath.Join(dir, inFile)
	}
	return cmp.Or(o.DataDir, o.Getenv("PHAROS_DATA_DIR"), inFile, DefaultDataDir)
}

// dataDirText matches node.data_dir in a file that may not be valid YAML.
var dataDirText = regexp.MustCompile(`(?m)^[^#\n]*\bdata_dir:[ \t]*["']?([^"',}#\n]+)`)

// FindDataDir returns the data directory of a configuration that has errors.
func FindDataDir(path string, opt Options) string {
	l := newLoader(opt)
	l.load(path)
	inFile := ""
	for _, f := range l.files {
		if found := dataDirText.FindSubmatch(f.content); found != nil {
			inFile = strings.TrimSpace(string(found[1]))
		}
	}
	return l.opt.chooseDataDir(inFile, l.dir)
}

// findNode looks up this node in the section nodes. The name was given at the node at, or by the
// flag or environment variable from.
func (r *settingsReader) findNode(root, at *yamlNode, from string) {
	s := r.s
	if !root.has("nodes") {
		r.errorf(root, `"nodes" is missing: it defines the site of each node`)
		return
	}
	if len(s.Nodes) == 1 && s.Node.Name == "" {
		s.Node.Name = s.Nodes[0].Name
	}
	if host, _, _ := strings.Cut(r.opt.Hostname, "."); s.Node.Name == "" && slices.Contains(r.nodeNames(), host) {
		s.Node.Name = policy.NodeID(host)
	}
	if s.Node.Name == "" {
		if !r.opt.AnyNode || len(s.Nodes) == 0 {
			const text = "node.name is missing: set it, or use --node NAME or PHAROS_NODE"
			r.errors = append(r.errors, finding{cmp.Or(r.nodeSection, root).at, text})
			return
		}
		s.Node.Name, s.NodeGuessed = s.Nodes[0].Name, true
		r.warnings = append(r.warnings, finding{root.at, fmt.Sprintf("no node is selected: using %s, the first of nodes", s.Node.Name)})
	}
	i := slices.IndexFunc(s.Nodes, func(n Node) bool { return n.Name == s.Node.Name })
	if i < 0 {
		text := unknownNameText("node", string(s.Node.Name), r.nodeNames())
		if at.parent == nil && at != root {
			r.errors = append(r.errors, finding{text: from + ": " + text})
			return
		}
		r.errorf(at, "%s", text)
		return
	}
	if r.nodeRoles != nil {
		r.applyNodeRoles(root, i)
	}
	s.Node = s.Nodes[i]
	s.Policy.Self = s.Node.Name
}

// applyNodeRoles applies node.roles to the entry of this node in nodes.
func (r *settingsReader) applyNodeRoles(root *yamlNode, i int) {
	s := r.s
	if s.Nodes[i].Exposed {
		r.requireOnlyDNS(r.nodeSection.get("roles"), *r.nodeRoles)
		return
	}
	if v := root.get("nodes").get(string(s.Nodes[i].Name)).get("roles"); v != nil && s.Nodes[i].Roles != *r.nodeRoles {
		r.errorf(r.nodeSection.get("roles"), "differs from the roles at %s: remove it here", v.at)
		return
	}
	s.Nodes[i].Roles = *r.nodeRoles
	s.Policy.Nodes[i].Probes = r.nodeRoles.Probe
	if len(s.Nodes) > 1 {
		r.warnf(r.nodeSection.get("roles"), "the other nodes can't see this: move roles to nodes.%s", s.Nodes[i].Name)
	}
}
