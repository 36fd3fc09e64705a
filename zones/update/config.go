package update

import (
	"net/netip"

	"github.com/scloudstack/pharos/zones/transfer"
)

// Config has the keys that may send updates.
type Config struct {
	Grants      []Grant                     // in the order of the configuration
	Secondaries map[string][]netip.AddrPort // by canonical name of the zone
	Exposed     bool                        // this node has no keys, and refuses all updates
}

// Enabled reports whether the configuration has a key for updates.
func (c Config) Enabled() bool { return len(c.Grants) > 0 }

// Keys returns the keys that were read.
func (c Config) Keys() (keys []*transfer.Key) {
	for _, g := range c.Grants {
		if g.Key != nil {
			keys = append(keys, g.Key)
		}
	}
	return keys
}

// Grant is a key with the names at which it may change TXT records.
type Grant struct {
	Name    string // in dns.updates
	KeyFile string
	Key     *transfer.Key     // of KeyFile; nil if that was not read, so that its updates are refused
	Zones   map[string]string // the zone of each name; both are canonical
}
