package config

import (
	"errors"
	"io/fs"
	"strings"

	"github.com/scloudstack/pharos/zones"
)

// maxZoneKeys keeps the answers with all keys and their signatures within 1,232 octets.
const maxZoneKeys = 4

// dnssec reads dns.zones.dnssec. The files are read later, see readZoneKeys.
func (r *settingsReader) dnssec(z *zones.Spec) decodeFunc {
	return func(n *yamlNode) {
		r.object(n, "dns.zones.dnssec", required("keys", r.distinct(&z.KeyFiles, "names of key files", true, r.zoneKeyFile)))
		if len(z.KeyFiles) > maxZoneKeys {
			r.errorf(n.get("keys"), "found %d keys, expected at most %d", len(z.KeyFiles), maxZoneKeys)
		}
	}
}

// zoneKeyFile reads the name of a pair of key files, with or without an extension.
func (r *settingsReader) zoneKeyFile(dst *string) decodeFunc {
	return func(n *yamlNode) {
		r.file(dst)(n)
		if *dst != "" {
			*dst = strings.TrimSuffix(strings.TrimSuffix(*dst, ".key"), ".private")
			r.zoneKeyNodes[*dst] = n
			r.namedPaths = append(r.namedPaths, *dst+".private")
		}
	}
}

// readZoneKeys reads the keys of the signed zones, if this node answers DNS. They come from the
// disk also with Options.FS, because a node that starts with a saved configuration must sign too.
func (r *settingsReader) readZoneKeys() {
	if !r.s.Node.Roles.DNS {
		return
	}
	for i := range r.s.Zones {
		z := &r.s.Zones[i]
		for _, file := range z.KeyFiles {
			key, err := zones.ReadKey(z.Name, file)
			if err == nil {
				err = key.CheckBeside(z.Keys)
			}
			if err == nil {
				z.Keys = append(z.Keys, key)
				continue
			}
			z.KeyErr = err
			if r.opt.Starting || errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) {
				r.unusableFile(r.zoneKeyNodes[file], err.Error(), "this node answers SERVFAIL for the zone")
			} else {
				r.errorf(r.zoneKeyNodes[file], "%v", err)
			}
		}
		if z.KeyErr != nil {
			z.Keys = nil
		}
	}
}
