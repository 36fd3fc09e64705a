package node

import (
	"cmp"

	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/policy"
)

var (
	descServiceUp  = desc("service_up", "1 if the service is up, 0 if it is down or its writes are blocked; absent if unknown.", "service")
	descBlocked    = desc("service_writes_blocked", "1 while a run blocks the writes of the service; absent otherwise.", "service")
	descAnswered   = desc("service_answered_endpoints", "Endpoints of the site in the current answer.", "service", "site")
	descSpare      = desc("service_spare_endpoints", "Healthy eligible endpoints that are not in the answer; absent if unknown.", "service")
	descDrained    = desc("service_drained_endpoints", "Endpoints that an operator has drained.", "service")
	descRedundant  = desc("service_redundant", "1 if the active metro has several endpoints that are up, otherwise 0; absent if unknown or not applicable.", "service")
	descEndpointUp = desc("endpoint_up", "1 if the endpoint is up, 0 if it is down; absent if unknown.", "service", "site", "endpoint")
	descNoRoute    = desc("endpoint_route_missing", "1 while an endpoint is down at a site because its VIP has no route; absent otherwise.", "service", "site", "endpoint")
	descWritable   = desc("database_writable", "1 if the database accepts writes, 0 if not; absent if unknown.", "database")
)

// verdictMetrics sends the facts behind the verdict.
func verdictMetrics(out scrape, view summary.Summary) {
	for _, s := range view.Services {
		serviceMetrics(out, s)
	}
	for _, d := range view.Databases {
		out.flag(descWritable, !d.Writes.Fail(), d.Writes.State != policy.WritesUnknown, d.Database)
	}
}

func serviceMetrics(out scrape, s summary.Service) {
	service, down := string(s.Service), s.Level == policy.Critical
	out.flag(descServiceUp, !down, down || !s.Unknown(), service)
	if s.BlockedBy != "" {
		out.gauge(descBlocked, 1, service)
	}
	if spare, known := s.Spare(); known {
		out.gauge(descSpare, float64(spare), service)
	}
	redundant, known := s.Redundant()
	out.flag(descRedundant, redundant, known, service)
	out.gauge(descDrained, countFunc(s.Cells, func(c summary.Cell) bool { return c.State == summary.Drained }), service)
	answered := map[policy.SiteID]float64{}
	for _, c := range s.Cells {
		answered[c.Site] += boolValue(c.Answered)
		healthy, known := c.Healthy()
		out.flag(descEndpointUp, healthy, known, service, string(c.Site), cmp.Or(c.Host, c.Address))
	}
	for site, count := range answered {
		out.gauge(descAnswered, count, service, string(site))
	}
}

func routeMetrics(out scrape, d policy.Status) {
	for _, s := range d.Services {
		for _, e := range s.Endpoints {
			for _, site := range e.Sites {
				if e.At(site).NoRoute != "" {
					out.gauge(descNoRoute, 1, string(s.Service), string(site), string(e.Endpoint))
				}
			}
		}
	}
}
