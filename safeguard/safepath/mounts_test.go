package safepath

import (
	"fmt"
	"testing"
)

func TestAttachedMounts(t *testing.T) {
	all := []Mount{
		{"8:1", "/", "/"},
		{"8:2", "/apps", "/srv"},
		{"8:3", "/", "/srv/shop/media"},
		{"8:4", "/", "/srv/shop-old"},
		{"8:2", "/apps/shop/public", "/var/www"},
		{"8:1", "/apps/shop", "/opt"},
		{"8:2", "/", "/mnt/all"},
	}
	for path, want := range map[string]string{
		"/srv/shop":       "[/srv/shop/media] [/var/www]",
		"/srv/shop/media": "[] []",
		"/srv/other":      "[] []",
		"/apps":           "[] [/opt]",
	} {
		if inside, showing := Attached(all, path); fmt.Sprint(inside, showing) != want {
			t.Errorf("%s: found %v and %v, expected %s", path, inside, showing, want)
		}
	}
}
