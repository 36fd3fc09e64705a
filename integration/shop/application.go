package main

import (
	"bytes"
	"errors"
	"fmt"
	"image"
	"image/color"
	"image/png"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/scloudstack/pharos/integration/lab/lab"
	"github.com/scloudstack/pharos/integration/shop/judge"
)

// application is the program in which the customer orders: our shop, or a stock program that takes its place as
// examples/applications says. An order is a row and a file there too: a page, a post or an issue with a picture.
type application struct {
	name    string
	units   string                                         // on an edge host
	uploads string                                         // the folder with the files
	orderOf func(dir, path string) (order int, found bool) // of a file in that folder
	content func(order int) []byte
	orders  string // query for the numbers of the orders

	// Our shop has none of these.
	engine      engine
	unpack      func(*deployment, *lab.Machine) error // installs it on an edge host
	steps       []string                              // of the README, which configure and start it there
	log         string
	newCustomer func() customer

	// Only Gitea has these.
	peer    string             // the script in integration/peers that fetches it
	await   string             // a script that waits for the end of its start, which is slow with a distant primary
	evening func(*night) error // work before the night; it is repeated until it succeeds
	morning func(*night) error // checks after the night
}

func (a *application) foreign() bool { return a.newCustomer != nil }

var ownShop = application{
	name: "shop", units: "shop haproxy", uploads: "/srv/s3/shop/uploads", orderOf: orderInName(`^(\d+)$`),
	content: func(order int) []byte { return fmt.Appendf(nil, "order %d\n", order) },
	orders:  "SELECT id FROM orders",
}

var orderOfPicture = orderInName(`[Oo]rder-(\d+)\.png$`)

const apacheLog = "/var/log/apache2/error.log"

var applications = []*application{{
	name: "mediawiki", units: "apache2", uploads: "/var/lib/mediawiki/images", orderOf: orderOfPicture, content: picture,
	orders: "SELECT substr(page_title, 7) FROM page WHERE page_namespace = 0 AND page_title LIKE 'Order%'",
	engine: mariadb, steps: []string{"mediawiki", "web server"}, log: apacheLog,
	unpack:      debianPackages("a2dismod passenger", "lib/mediawiki", "lib/php", "cache/mediawiki", "log/mediawiki"),
	newCustomer: func() customer { return &mediawiki{} },
}, {
	name: "wordpress", units: "apache2", uploads: "/var/lib/wordpress/wp-content/uploads", orderOf: orderOfPicture, content: picture,
	orders: "SELECT substr(post_title, 7) FROM wp_posts WHERE post_status = 'publish' AND post_title LIKE 'Order %'",
	engine: mariadb, steps: []string{"wordpress", "web server"}, log: apacheLog,
	unpack:      debianPackages("a2dismod passenger; a2disconf mediawiki", "lib/wordpress", "lib/php"),
	newCustomer: func() customer { return wordpress{} },
}, {
	name: "redmine", units: "apache2", uploads: "/var/lib/redmine/default/files", orderOf: orderOfPicture, content: picture,
	orders: "SELECT substr(subject, 7) FROM issues",
	engine: postgresql, steps: []string{"redmine", "web server"}, log: apacheLog,
	unpack:      debianPackages("a2dismod 'php*'; a2disconf mediawiki", "lib/redmine", "cache/redmine", "log/redmine"),
	newCustomer: func() customer { return redmine{} },
}, {
	name: "gitea", units: "gitea", uploads: "/var/lib/gitea/data", orderOf: orderInAttachment, content: picture,
	orders: "SELECT substring(name FROM '[0-9]+') FROM attachment",
	engine: postgresql, steps: []string{"gitea"}, log: "/var/log/gitea.log",
	unpack:      (*deployment).unpackGitea,
	newCustomer: func() customer { return &gitea{} },
	peer:        "gitea",
	await:       "curl -fs -o /dev/null --retry 150 --retry-delay 1 --retry-all-errors http://localhost/assets/img/logo.svg",
	evening:     func(n *night) error { return n.forkRepository("evening") },
	morning:     (*night).checkRepositories,
}}

// orderInName returns a function that finds the order of a file in the first group of a pattern for its path.
func orderInName(pattern string) func(dir, path string) (int, bool) {
	file := regexp.MustCompile(pattern)
	return func(_, path string) (int, bool) {
		m := file.FindStringSubmatch(path)
		if m == nil {
			return 0, false
		}
		order, err := strconv.Atoi(m[1])
		return order, err == nil
	}
}

// picture returns one pixel, whose color is the number of an order.
func picture(order int) []byte {
	pixel := image.NewRGBA(image.Rect(0, 0, 1, 1))
	pixel.Set(0, 0, color.RGBA{R: byte(order >> 8), G: byte(order), A: 255})
	var file bytes.Buffer
	_ = png.Encode(&file, pixel) // a buffer has no errors
	return file.Bytes()
}

// debianPackages returns a function that does the same on an edge host as the installation of an application's packages.
// /usr and /etc have their files, so it copies their folders in /var. The script removes the other applications from the web server.
func debianPackages(script string, folders ...string) func(*deployment, *lab.Machine) error {
	return func(_ *deployment, m *lab.Machine) error {
		_, err := run(m, "mount -t tmpfs -o mode=755 cache /var/cache")
		for _, folder := range append([]string{"lib/apache2", "log/apache2"}, folders...) {
			if out, failed := exec.Command("cp", "-aT", "/var/"+folder, m.Path("/var/"+folder)).CombinedOutput(); failed != nil {
				err = errors.Join(err, fmt.Errorf("%w: %s", failed, out))
			}
		}
		_, failed := run(m, script)
		return errors.Join(err, failed)
	}
}

func (d *deployment) installApplication(s *site) error {
	for _, step := range slices.Concat(d.app.steps, []string{"privileges"}) {
		if err := d.step(s.edge, s, step); err != nil {
			return err
		}
	}
	return nil
}

// files returns the orders that have a file in a folder, with the paths of those.
func (a *application) files(dir string) (map[int]string, error) {
	paths := map[int]string{}
	return paths, fs.WalkDir(os.DirFS(dir), ".", func(path string, e fs.DirEntry, err error) error {
		switch {
		case path == ".":
			return err // other folders may vanish meanwhile
		case path == ".pharos":
			return fs.SkipDir
		case !e.IsDir():
			if order, found := a.orderOf(dir, path); found {
				paths[order] = dir + "/" + path
			}
		}
		return nil
	})
}

// listFiles returns the orders that have a file in a folder.
func (a *application) listFiles(dir string) ([]int, error) {
	paths, err := a.files(dir)
	return slices.Collect(maps.Keys(paths)), err
}

// readFiles returns the orders whose file in a folder has the right content.
func (a *application) readFiles(dir string) ([]int, error) {
	paths, err := a.files(dir)
	return slices.DeleteFunc(slices.Collect(maps.Keys(paths)), func(order int) bool {
		found, _ := os.ReadFile(paths[order])
		return !bytes.Equal(found, a.content(order))
	}), err
}

// browse returns the orders that the application shows, and those whose picture it serves.
func (w *witness) browse() (rows, files []int, err error) {
	v, err := w.visit()
	if err != nil {
		return nil, nil, err
	}
	v.client.Timeout = time.Minute // for a list of a hundred
	all, err := w.customer.list(v)
	for order, e := range all {
		var found []byte
		failed := v.call(request{path: e.picture}, &found)
		if _, answered := errors.AsType[statusError](failed); !answered {
			err = errors.Join(err, failed)
		}
		if rows = append(rows, order); bytes.Equal(found, picture(order)) {
			files = append(files, order)
		}
	}
	return rows, files, err
}

// deleteOrders lets an administrator delete the first orders. The mistake lasts until a run has restored them.
func (w *witness) deleteOrders() error {
	v, err := w.visit()
	if err != nil || w.customer == nil {
		return errors.Join(errors.New("found no application that deletes orders"), err)
	}
	now := time.Now()
	w.with(func(r *judge.Record) {
		r.Mistakes = append(r.Mistakes, judge.Mistake{From: now, To: now.Add(time.Hour), RestoredTo: now})
	})
	all, err := w.customer.list(v)
	if len(all) < 5 {
		return errors.Join(fmt.Errorf("found %d orders, expected 5", len(all)), err)
	}
	first := slices.Sorted(maps.Keys(all))[:5]
	for _, order := range first {
		err = errors.Join(err, w.customer.remove(v, all[order]))
	}
	rows, failed := w.customer.list(v)
	files, unread := w.app.files(w.sites[0].edge.Path(w.app.uploads))
	if _, left := rows[first[0]]; left || files[first[0]] != "" {
		err = errors.Join(err, fmt.Errorf("order %d was not deleted", first[0]))
	}
	return errors.Join(err, failed, unread)
}
