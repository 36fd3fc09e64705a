package restorer

import (
	"os"
	"regexp"
	"strings"
	"testing"
	"time"
)

func TestRefusedLinkReplacesNothing(t *testing.T) {
	withRig(t, func(r *rig) {
		r.must(os.Chmod(r.dir, 0o777)) // any user can place a link there
		r.must(os.Rename(r.dir+"/data", r.dir+"/other"))
		r.must(os.Symlink(r.dir+"/other", r.dir+"/data"))
		r.start()
		r.set(task("a", true))
		if s := r.Status()[0].Task; !strings.Contains(s.Error, "refused the link "+r.dir+"/data") || r.data() != "other=old" {
			r.t.Errorf("found %+v and the data %s, expected a refused link", s, r.data())
		}
	})
}

func TestLinkThatAppearsAfterThePreparationIsRefused(t *testing.T) {
	withRig(t, func(r *rig) {
		r.cfg.Datasets[0].Points.Places[0].Path = r.dir + "/app/data"
		r.must(os.Chmod(r.dir, 0o777))
		r.write("app/data", "old")
		r.write("other/data", "secret")
		r.write("other/data.restore-a", "secret")
		r.start()
		r.set(task("a", false))
		r.must(os.Rename(r.dir+"/app", r.dir+"/aside"))
		r.must(os.Symlink(r.dir+"/other", r.dir+"/app"))
		before := r.data()
		r.set(task("a", true))
		r.pass(time.Minute)
		if s := r.Status()[0].Task; !strings.Contains(s.Error, "refused the link "+r.dir+"/app") || r.data() != before {
			r.t.Errorf("found %+v and the data %s, expected a refused link", s, r.data())
		}
	})
}

// A web server may serve the folder above a place.
func TestNamesBesideAPlaceCannotBeGuessed(t *testing.T) {
	withRig(t, func(r *rig) {
		expect := func(pattern string) {
			t.Helper()
			if !regexp.MustCompile("^" + pattern + "$").MatchString(r.data()) {
				t.Errorf("found %q, expected %q", r.data(), pattern)
			}
		}
		r.secrets = true
		r.write("data.restore-a.lost", "of a lost journal")
		r.start()
		r.set(task("a", false))
		expect(`data=old data\.restore-a\.\w{16}=new`)
		r.start()
		r.set(task("a", true))
		expect(`data=new data\.before-a\.\w{16}=old`)
	})
}
