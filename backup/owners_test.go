package backup

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/scloudstack/pharos/integration/tier"
)

// TestOwnersAreRestoredByName restores the files of daemon (1) as if it had been called bin (2) at the source.
func TestOwnersAreRestoredByName(t *testing.T) {
	tier.System(t)
	b := newBench(t)
	b.put("folder/key", []byte("secret"))
	for _, name := range []string{".", "folder", "folder/key"} {
		check(t, os.Chown(filepath.Join(b.source, name), 1, 1))
	}
	r := b.open()
	b.backup(r, false)
	points, err := r.Points(t.Context())
	check(t, err)
	p := points[0]
	if p.Names == nil || p.Names.Users["1"] != "daemon" || p.Names.Groups["1"] != "daemon" {
		t.Fatalf("found the names %+v, expected daemon", p.Names)
	}
	p.Names.Users["1"], p.Names.Groups["1"] = "bin", "bin"
	to := filepath.Join(t.TempDir(), "new")
	for range 2 { // the second restore finds no conflicts
		result, err := r.Restore(t.Context(), p, RestoreOptions{To: to}, &counts{})
		if err != nil || !exact(result) || len(result.Unmapped) > 0 {
			t.Fatalf("found %+v, %v", result, err)
		}
	}
	for _, name := range []string{".", "folder", "folder/key"} {
		var s syscall.Stat_t
		check(t, syscall.Stat(filepath.Join(to, name), &s))
		if s.Uid != 2 || s.Gid != 2 {
			t.Errorf("%s belongs to %d:%d, expected 2:2", name, s.Uid, s.Gid)
		}
	}
}

func TestOwnersThatKeepTheirNumbers(t *testing.T) {
	users := func(number, name string) *Accounts { return &Accounts{Users: map[string]string{number: name}} }
	for _, c := range []struct {
		names *Accounts
		want  string
	}{
		{users("4711", "root"), ""},
		{users("47110", ""), ""},
		{users("1", "no-such-user"), "create it first, or run chown -hR --from=1 no-such-user /srv/a afterwards"},
		{users("1", "a;b"), "--from=1 NAME /srv/a"},
		{users("1", ""), "no name for a user, so its files keep the number 1 (here: "},
		{nil, "chown -hR --from=:47110 :NAME /srv/a"},
	} {
		got := strings.Join(MapOwners(c.names, []string{"0:47110"}, "/srv/a").Warnings, "\n")
		if !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%+v: found %q, expected %q", c.names, got, c.want)
		}
	}
}

func TestEntriesOfACLsAreTranslated(t *testing.T) {
	value := []byte{2, 0, 0, 0}
	for _, tag := range []uint32{aclUser, aclGroup} {
		value = binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint32(value, tag), 7)
	}
	m := OwnerMap{users: map[int]int{7: 8}, groups: map[int]int{7: 9}}
	got := aclEntries(m.apply(attributes{extended: []xattr{{[]byte(accessACL), value}}}).extended[0].Value)
	if got[0].number() != 8 || got[1].number() != 9 || aclEntries(value)[0].number() != 7 {
		t.Errorf("found %v from %v, expected 8 and 9 from 7", got, value)
	}
}
