package config

import (
	"slices"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// safety reads the rules that orders must pass.
func (r *settingsReader) safety(n *yamlNode) {
	r.eachNamed(n, "rule", func(name string, v *yamlNode) {
		rule := policy.Rule{Name: name}
		if slices.Contains(policy.BuiltinRules(), name) {
			r.errorf(v, "is the name of a built-in rule: choose another name")
		}
		r.object(v, "safety.NAME",
			optional("assert", func(v *yamlNode) { r.assertion(&rule, v) }),
			optional("gate", r.oneOf(&rule.GateOpen, choice[bool]{"open", true}, choice[bool]{"closed", false})),
		)
		if v.kind == mapping && v.has("assert") == v.has("gate") {
			r.errorf(v, "expected exactly one of assert and gate")
		}
		r.s.Policy.Rules = append(r.s.Policy.Rules, rule)
	})
}

func (r *settingsReader) assertion(rule *policy.Rule, n *yamlNode) {
	r.object(n, "safety.NAME.assert",
		required("service", r.serviceRef(&rule.Service)),
		required("at_least", r.integer(&rule.AtLeast, 1, 1000)),
	)
	if rule.Service == "" {
		return
	}
	if most := r.maxInService(rule.Service); most > 0 && rule.AtLeast > most {
		r.errorf(n.get("at_least"), "found %d, but %s has at most %d %s in service", rule.AtLeast, rule.Service, most, words.Plural(most, "endpoint", "endpoints"))
	}
}

// maxInService returns the number of endpoints in the metro that has most, or 0 if an endpoint is
// invalid.
func (r *settingsReader) maxInService(id policy.ServiceID) int {
	count := make(map[policy.MetroID]int)
	most := 0
	for _, s := range r.s.Policy.Services {
		if s.ID != id || len(s.Endpoints) != len(r.serviceNodes[string(id)].get("endpoints").itemsOf()) {
			continue
		}
		for _, e := range s.Endpoints {
			m := r.site(e.At[0].Site).Metro
			count[m]++
			most = max(most, count[m])
		}
	}
	return most
}
