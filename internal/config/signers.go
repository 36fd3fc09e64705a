package config

import "github.com/scloudstack/pharos/policy"

// LoadSigners reads only the name of the cluster, and the public keys and roles of its nodes. It
// ignores all other keys and their files, so that it accepts an excerpt of a configuration, or
// that of another release. The error is of type policy.Problems.
func LoadSigners(path string) (cluster string, nodes []Node, err error) {
	l := newLoader(Options{})
	if root := l.mergedTree(path); root != nil {
		r := &settingsReader{decoder: &l.decoder}
		cluster, nodes = r.signers(root)
	}
	if len(l.errors) > 0 {
		return "", nil, sortFindings(l.errors)
	}
	return cluster, nodes, nil
}

func (r *settingsReader) signers(root *yamlNode) (cluster string, nodes []Node) {
	read := func(n *yamlNode, into decodeFunc) {
		if n != nil {
			into(n)
		}
	}
	cluster = defaultClusterName
	read(root.get("cluster").get("name"), r.name(&cluster, "cluster"))
	section, own, keys := root.get("nodes"), root.get("node"), 0
	read(section, func(*yamlNode) {
		r.eachNamed(section, "node", func(name string, v *yamlNode) {
			m := Node{Name: policy.NodeID(name)}
			if len(section.fields) == 1 || own.textOf("name") == name {
				read(own.get("roles"), r.roles(&m.Roles))
			}
			read(v.get("roles"), r.roles(&m.Roles))
			read(v.get("exposed"), r.boolean(&m.Exposed))
			if v.has("public_key") {
				r.publicKey(&m.PublicKey)(v.get("public_key"))
				keys++
			}
			nodes = append(nodes, m)
		})
	})
	if keys == 0 {
		r.errorf(root, "found no nodes.NAME.public_key: add the output of 'pharos cluster key show' on each node")
	}
	return cluster, nodes
}
