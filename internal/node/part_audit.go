package node

import (
	"github.com/scloudstack/pharos/internal/alert"
	"github.com/scloudstack/pharos/internal/config"
)

// auditPart sends audit records to syslog, if that is configured.
func (n *Node) auditPart(b *builder) (part, error) {
	n.feed = alert.NewFeed(string(b.settings.Node.Name), n.log.With("part", "audit"), b.reg)
	set := infallible(func(s *config.Settings) { n.feed.Set(s.Audit.Syslog) })
	return part{
		name: "audit", run: n.feed.Run, apply: set,
		fixed: func(s *config.Settings) []setting {
			return []setting{{"audit.keep", s.Audit.Keep}, {"audit.most", s.Audit.Most}}
		},
	}, set(b.settings)
}
