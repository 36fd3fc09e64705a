package databases

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/scloudstack/pharos/integration/testkit"
)

// addDataset adds the dataset photos to the plan. Other scenarios do not have it: a planned run would wait for copies.
func (c *cluster) addDataset() {
	c.t.Helper()
	file := filepath.Join(c.dir, "pharos.yaml")
	before, err := os.ReadFile(file)
	if err != nil {
		c.t.Fatal(err)
	}
	const services = "    services: [shop]\n"
	c.reload(strings.Replace(string(before), services, services+"    datasets: [photos]\n", 1), "remote", owner) // others are restarted
}

// reload changes the configuration of nodes.
func (c *cluster) reload(text string, nodes ...string) {
	c.t.Helper()
	if err := os.WriteFile(filepath.Join(c.dir, "pharos.yaml"), []byte(text), 0o600); err != nil {
		c.t.Fatal(err)
	}
	for _, node := range nodes {
		c.must(node, "", "reload")
	}
}

// photos returns the directory of the dataset at a site.
func (c *cluster) photos(site string) string { return filepath.Join(c.dir, "photos", site) }

// changePhoto changes an object at a site.
func (c *cluster) changePhoto(site, text string) {
	c.t.Helper()
	if err := os.WriteFile(filepath.Join(c.photos(site), "photo"), []byte(text), 0o600); err != nil {
		c.t.Fatal(err)
	}
}

// waitForPhoto waits until both sites have a version of the object.
func (c *cluster) waitForPhoto(want string) {
	c.t.Helper()
	testkit.Eventually(c.t, func() error {
		for _, site := range []string{"city-a", "remote"} {
			text, err := os.ReadFile(filepath.Join(c.photos(site), "photo"))
			if err != nil || string(text) != want {
				return errors.Join(err, fmt.Errorf("the photo at %s is %q, expected %q", site, text, want))
			}
		}
		return nil
	})
}
