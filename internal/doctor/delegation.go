package doctor

import (
	"context"
	"fmt"

	"github.com/scloudstack/pharos/internal/delegation"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/zones"
)

const otherResolver = "set --resolver to a resolver that your clients use"

func (d *doctor) delegation() {
	if !d.Settings.Node.Roles.DNS {
		return
	}
	for _, z := range d.Zones {
		d.startAll(z.Name(), func(ctx context.Context) []Finding { return d.delegationOf(ctx, z) })
	}
}

func (d *doctor) delegationOf(ctx context.Context, z *zones.Zone) []Finding {
	resolver, err := d.Resolver()
	if err != nil {
		return []Finding{notTested(err, otherResolver)}
	}
	asking, cancel := context.WithTimeout(ctx, 2*d.Timeout) // the resolver, then the parent
	defer cancel()
	r := delegation.Resolver{Address: resolver}.Check(asking, z, d.Settings.Zones...)
	switch {
	case r.Missing:
		if answer, err := d.askSOA(ctx, port{network: "udp", address: resolver}, z.Name()); err == nil && len(answer.Answer) > 0 {
			return []Finding{notTested("the parent does not delegate it, but the resolver finds it, as it would a stub zone", otherResolver)}
		}
		return []Finding{failed(fmt.Sprintf("the parent zone %s does not delegate it", r.Parent), "add its NS records and their addresses to the parent zone")}
	case r.Error != "":
		return []Finding{notTested(r.Error, otherResolver)}
	case len(r.Findings) == 0:
		return []Finding{passed("has the same NS records and glue as in %s", r.Parent)}
	}
	return words.Each(r.Findings, func(text string) Finding {
		return failed(text, fmt.Sprintf("correct the parent zone %s, or the zone file", r.Parent))
	})
}
