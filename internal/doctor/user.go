package doctor

import (
	"fmt"
	"os"
	"os/user"
	"strconv"

	"golang.org/x/sys/unix"
	"kernel.org/pub/linux/libs/security/libcap/cap"

	"github.com/scloudstack/pharos/internal/node"
)

// BecomeNodeUser makes a process of root continue as the owner of the data folder, with the
// capabilities of the node. Root would pass tests that the node fails, and leave folders in a store
// that the node can't use. pid is that of the running node, or 0.
//
// It returns the finding about the user, and an error if the tests would say nothing about the node.
func BecomeNodeUser(dataDir string, pid int) (Finding, error) {
	var folder unix.Stat_t
	if err := unix.Stat(dataDir, &folder); err != nil {
		return notTested(fmt.Sprintf("the user of the node is unknown (%s: %v), so files are read as %s", dataDir, err, userName(os.Geteuid())),
			"create the data folder with the user of the node as its owner, or set --data-dir"), nil
	}
	owner := int(folder.Uid)
	switch {
	case owner == os.Geteuid():
	case os.Geteuid() == 0:
		if err := become(owner, int(folder.Gid), capabilitiesOf(pid)); err != nil {
			return Finding{}, fmt.Errorf("continue as %s, the owner of %s: %w", userName(owner), dataDir, err)
		}
	case unix.Access(dataDir, unix.W_OK) != nil: // a volume of a container can belong to root
		return Finding{}, fmt.Errorf("%s belongs to %s, whose files you can't read: repeat the command with sudo", dataDir, userName(owner))
	}
	return passed("the tests run as %s", userName(os.Geteuid())), nil
}

func userName(id int) string {
	if u, err := user.LookupId(strconv.Itoa(id)); err == nil {
		return u.Username
	}
	return "user " + strconv.Itoa(id)
}

// capabilitiesOf returns those of the systemd unit, and the rights to files that the node has.
func capabilitiesOf(pid int) []cap.Value {
	list := []cap.Value{cap.NET_BIND_SERVICE, cap.NET_RAW}
	for _, v := range append([]cap.Value{cap.DAC_READ_SEARCH}, node.OwnerCapabilities...) {
		if pid != 0 && hasCapability(pid, v) {
			list = append(list, v)
		}
	}
	return list
}

// hasCapability asks for this process if pid is 0.
func hasCapability(pid int, v cap.Value) bool {
	set, err := cap.GetPID(pid)
	if err != nil {
		return false
	}
	has, _ := set.GetFlag(cap.Permitted, v)
	return has
}

// become changes the user of all threads for good.
func become(uid, gid int, capabilities []cap.Value) error {
	groups := []int{gid} // the unit of the node can name another group than that of its user
	if u, err := user.LookupId(strconv.Itoa(uid)); err == nil {
		gid, _ = strconv.Atoi(u.Gid)
		ids, _ := u.GroupIds() // without them, the tests are only stricter
		for _, id := range ids {
			if group, err := strconv.Atoi(id); err == nil {
				groups = append(groups, group)
			}
		}
		_ = os.Setenv("HOME", u.HomeDir) // for .pgpass and the like
	}
	keep := cap.NewSet()
	for _, v := range capabilities {
		if hasCapability(0, v) { // root in a container has only some
			_, _ = keep.SetFlag(cap.Permitted, true, v), keep.SetFlag(cap.Effective, true, v)
		}
	}
	if err := cap.SetGroups(gid, groups...); err != nil {
		return err
	}
	if err := cap.SetUID(uid); err != nil {
		return err
	}
	return keep.SetProc()
}
