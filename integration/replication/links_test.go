package replication

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// swapLinks replaces each part of the paths of two stores by a link, in turns. Each link leads to
// a closed folder of root with the rest of that path.
const swapLinks = `
import os, random, signal, sys, time
def stuck(*_):
	os.system("find www-a/site* www-b/site* -ls")
	sys.exit("could not swap %s for a minute" % part)
signal.signal(signal.SIGALRM, stuck)
parts = [site + part for site in ("www-a", "www-b") for part in
	("/site", "/site/content", "/site/content/uploads", "/site/content/uploads/2026", "/site/content/uploads/2026/photo", "/site/content/.pharos")]
swaps = 0
while swaps < int(sys.argv[1]):
	part = random.choice(parts)
	with open("www-a/busy", "w") as f:
		f.write(str(swaps))
	try:
		os.rename("www-a/busy", "www-a/site/content/uploads/2026/photo")
		os.rename(part, part + ".away")
	except OSError:
		continue
	try:
		os.symlink(os.path.abspath("closed" + part[5:]), part)
		swaps += 1
		signal.alarm(60)
		time.sleep(random.choice((0, 0, 0.0002, 0.001, 0.004)))
	except OSError: # the node has made it again
		pass
	while True:
		try:
			# Within its folder: only the owner can move a folder to another one, and .pharos belongs to the node.
			os.rename(part, "%s.old-%d" % (part, random.getrandbits(60))) if os.path.isdir(part) and not os.path.islink(part) else os.unlink(part)
		except OSError:
			pass
		try:
			os.rename(part + ".away", part)
			break
		except OSError:
			if not os.path.lexists(part + ".away"): # the node has deleted it from the copy
				break
`

// TestLinksOfTheApplication lets www-data, which owns the folders above both stores as with Debian's
// WordPress, try to get files of root and to change them.
func TestLinksOfTheApplication(t *testing.T) {
	tier.System(t)
	t.Parallel()
	for _, user := range []string{"daemon", "root"} {
		t.Run(user, func(t *testing.T) {
			t.Parallel()
			testLinksOfTheApplication(t, user)
		})
	}
}

func testLinksOfTheApplication(t *testing.T, user string) {
	dir := testkit.ShortDir(t)
	a, b := testkit.NewNode(t, nil, dir, "a"), testkit.NewNode(t, nil, dir, "b")
	config := strings.NewReplacer("DIR/at-a", dir+"/www-a/site/content", "DIR/at-b", dir+"/www-b/site/content", "from: files-a,", "from: files-a/uploads/,").Replace(applicationConfig)
	for _, n := range []*testkit.Node{a, b} {
		config += fmt.Sprintf("  %s: {site: %[1]s, address: 127.0.0.1, port: %d, store_port: %d, public_key: %q, roles: [probe, replicate]}\n",
			n.Name, testkit.FreePort(t), testkit.FreePort(t), n.NewKey())
	}
	testkit.WriteFiles(t, dir, map[string]string{
		"gossip.keys": testkit.NewGossipKey(), "pharos.yaml": config, "swap.py": swapLinks,
		"example.zone": "@ 300 IN SOA ns1 hostmaster 1 3600 600 604800 300\n@ 300 IN NS ns1\nns1 300 IN A 127.0.0.1\n",
	})
	shell(t, "root", dir, "chmod 755 . swap.py; chown -R "+user+`: .
		for top in www-a www-b closed; do mkdir -p $top/site/content/uploads/2026; done
		mkdir -p volume closed/site/content/.pharos/tmp; chown -R www-data: www-a www-b volume
		for name in node.key 2026/photo 2026/node.key; do echo top-secret >closed/site/content/uploads/$name; done; chmod 700 closed`)
	const fingerprint = "find closed -printf '%p %U %G %m %s %T@ %C@\n' | sort"
	closed := shell(t, "root", dir, fingerprint)
	shell(t, "www-data", dir, "echo one >www-a/site/content/uploads/2026/photo")
	for _, n := range []*testkit.Node{a, b} {
		if user != "root" {
			dropIn, _ := n.Run("systemd", "--config", n.Config, "--node", n.Name)
			n.Wrapper = serviceWrapper(user, dropIn)
		}
		n.Launch()
	}
	has := func(name, text string) {
		t.Helper()
		testkit.Eventually(t, testkit.True(name+" has "+text, func() bool { return shell(t, "root", dir, "cat "+name+" || true") == text }))
	}
	has("www-b/site/content/uploads/2026/photo", "one")

	shell(t, "www-data", dir, "cd www-a/site/content; mv uploads own; ln -s "+dir+"/closed/site/content/uploads uploads")
	refusal := "refused the link " + dir + "/www-a/site/content/uploads"
	awaitOutput(t, a, "replication status", refusal, "www-data could have placed it, and its target belongs to root")
	awaitOutput(t, a, "replication run images --dry-run", refusal)
	awaitOutput(t, a, "doctor stores", refusal)
	awaitOutput(t, b, "status --verbose", refusal)

	// A user may move its own files to another volume.
	shell(t, "www-data", dir, "cd www-a/site/content; cp -a own/. "+dir+"/volume; echo two >"+dir+"/volume/2026/photo; ln -sfn "+dir+"/volume uploads")
	has("www-b/site/content/uploads/2026/photo", "two")
	shell(t, "www-data", dir, "cd www-a/site/content; rm uploads; mv own uploads")

	shell(t, "www-data", dir, "python3 swap.py 10000")
	if found := shell(t, "root", dir, "grep -rl top-secret www-a www-b volume || true"); found != "" {
		t.Errorf("found files of root in %s", found)
	}
	if found := shell(t, "root", dir, fingerprint); found != closed {
		t.Errorf("found the files of root as\n%s\nexpected\n%s", found, closed)
	}
}

// serviceWrapper returns the command that starts a node as a user, with the capabilities in the output of pharos systemd.
func serviceWrapper(user, dropIn string) []string {
	wrapper := []string{"setpriv", "--reuid", user, "--regid", user, "--clear-groups"}
	if found := regexp.MustCompile(`AmbientCapabilities=(.*)`).FindStringSubmatch(dropIn); found != nil {
		list := strings.ToLower(strings.NewReplacer("CAP_", "+", " ", ",").Replace(found[1]))
		wrapper = append(wrapper, "--inh-caps", list, "--ambient-caps", list)
	}
	return wrapper
}
