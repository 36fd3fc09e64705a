package main

import (
	"testing"

	"github.com/scloudstack/pharos/integration/lab/lab"
	"github.com/scloudstack/pharos/integration/tier"
)

func TestVolatileDisk(t *testing.T) {
	tier.System(t)
	topology := lab.Default()
	topology.Bare = true
	m := lab.New(t, topology).Site("city-a").AddMachine("host", 5)
	script := func(text string) {
		t.Helper()
		if _, err := run(m, text); err != nil {
			t.Fatal(err)
		}
	}
	script(newDisk("/srv", true) + `cd /srv; echo old >synced; echo old >replaced; sync synced replaced .
		echo new >>synced; echo new >unsynced; echo new >next; mv next replaced`)
	if err := loseUnsynced(m, "/srv"); err != nil {
		t.Fatal(err)
	}
	fill, free := fillDisk("/srv", true)
	script(`cd /srv; grep -r . . >&2; test "$(cat synced)" = old; test ! -s unsynced; test "$(cat replaced)" != new`)
	script(fill + "\nif head -c 100k /dev/zero >/srv/more; then exit 1; fi")
	script(free + "\nhead -c 100k /dev/zero >/srv/more")
}
