package screens

import (
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
)

// The sites of the demo, their nodes, the addresses of these, and the links.
var (
	sites     = []string{"city-a", "city-b", "remote"}
	nodeAt    = map[string]string{"city-a": "edge-a", "city-b": "edge-b", "remote": "edge-r"}
	nameAt    = map[string]string{"city-a": "127.0.0.1", "city-b": "127.0.0.2", "remote": "127.0.0.3"}
	balancers = map[string]string{"127.0.1.1": "city-a", "127.0.2.1": "city-b", "127.0.3.1": "remote"}
	links     = map[string][]string{"dwdm": {"city-a", "city-b"}, "lease-1": {"city-a", "remote"}, "lease-2": {"city-b", "remote"}}
)

// world has the failures that the walk has caused, as the commands that repair them: "revive city-a".
type world map[string]bool

// repairOf has the verb of the demo that undoes each failure.
var repairOf = map[string]string{"fail": "repair", "kill": "revive", "cut": "reconnect", "isolate": "reconnect"}

// apply records the effect of a command of the demo, such as "kill city-a city-b".
func (w world) apply(command string) {
	verb, names, _ := strings.Cut(command, " ")
	repair, isFailure := repairOf[verb]
	if !isFailure {
		repair = verb
	}
	for _, name := range strings.Fields(names) {
		objects := []string{name}
		if repair == "reconnect" {
			objects = linksOf(name)
		}
		for _, object := range objects {
			if isFailure {
				w[repair+" "+object] = true
			} else {
				delete(w, repair+" "+object)
			}
		}
	}
}

// linksOf returns the link with a name, or the links of the site with that name.
func linksOf(name string) (found []string) {
	for link, ends := range links {
		if link == name || slices.Contains(ends, name) {
			found = append(found, link)
		}
	}
	return found
}

// repairs returns the commands of the demo that end all failures.
func (w world) repairs() []string { return slices.Sorted(maps.Keys(w)) }

func (w world) killed(site string) bool { return w["revive "+site] }

// running returns the sites that are not killed.
func (w world) running() []string { return slices.DeleteFunc(slices.Clone(sites), w.killed) }

// reaches reports whether the node of a site has contact with another site.
func (w world) reaches(from, to string) bool {
	for link, ends := range links {
		between := from != to && slices.Contains(ends, from) && slices.Contains(ends, to)
		if between && w["reconnect "+link] {
			return false
		}
	}
	return !w.killed(to)
}

// confirms reports whether an operator at a site can truthfully confirm that the sites without contact have stopped.
func (w world) confirms(site string) bool {
	return !slices.ContainsFunc(w.running(), func(other string) bool { return !w.reaches(site, other) })
}

// orders are the commands of operators. SITE stands for any site. A node may reject each of them.
var orders = []string{
	`drain site/SITE --reason "…"`,
	`undrain site/SITE`,
	`override set www.shop.example --site SITE --reason "…"`,
	`override set --service shop 192.0.2.99 --unlisted --reason "…"`,
	`override clear www.shop.example`,
	`override clear --service shop`,
	`return shop --reason "…"`,
	`switchover to-remote --reason "…"`,
	`failover to-remote --reason "…"`,
	`failback to-remote --reason "…"`,
}

// randomStep returns a step of a walk. See walk.step for its forms.
func (w world) randomStep(random *rand.Rand) string {
	pick := func(from ...string) string { return from[random.IntN(len(from))] }
	site, operator := pick(sites...), pick(w.running()...)
	switch dice := random.IntN(10); {
	case dice < len(w)+1 && len(w) > 0: // more failures make a repair more likely, so that the walk does not stay in ruins
		return "demo " + pick(w.repairs()...)
	case dice < 4 && site != operator: // so one node always runs
		return "demo " + pick("fail "+site, "kill "+site, "isolate "+site, "cut "+pick(slices.Sorted(maps.Keys(links))...))
	case dice < 6:
		return operator + ": follow"
	}
	return operator + ": " + strings.ReplaceAll(pick(orders...), "SITE", site)
}
