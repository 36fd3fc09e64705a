package backup

import (
	"fmt"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
)

// needs collects the facts about a source that decide whether a host can restore it. A dry run can't list all files.
type needs struct {
	mu     sync.Mutex
	owners [][2]int
	holes  int64
	// privileged has the first names of the attributes that only root can set.
	privileged []string

	users, groups map[int]bool // of all files and ACLs
}

func (n *needs) add(h handle, f file) {
	const mostOwners, large = 8, 1 << 20
	var holes int64
	if s := new(unix.Stat_t); f.size >= large && unix.Fstat(h.fd(), s) == nil {
		holes = max(0, f.size-s.Blocks*512)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.holes += holes
	if owner := [2]int{f.user, f.group}; len(n.owners) < mostOwners && !slices.Contains(n.owners, owner) {
		n.owners = append(n.owners, owner)
	}
	n.addAccounts(f.attributes)
	for _, x := range f.extended {
		n.addAttribute(string(x.Name))
	}
}

// The names of extended attributes.
const (
	WindowsACL       = "security.NTACL" // Samba keeps the ACL of a file there, by default
	FileCapabilities = "security.capability"
)

// addAttribute notes an attribute that needs CAP_SYS_ADMIN or CAP_SETFCAP. It leaves out labels such as that of SELinux,
// which the system sets itself. The caller holds mu.
func (n *needs) addAttribute(name string) {
	const most = 4
	hasRoom := len(n.privileged) < most
	privileged := name == FileCapabilities || strings.HasPrefix(name, "trusted.")
	if (name == WindowsACL || privileged && hasRoom) && !slices.Contains(n.privileged, name) {
		n.privileged = append(n.privileged, name)
	}
}

// addAccounts notes the users and groups of a file. The caller holds mu.
func (n *needs) addAccounts(a attributes) {
	const most = 10_000 // numbers from ACLs, which any user can choose
	if n.users == nil {
		n.users, n.groups = map[int]bool{}, map[int]bool{}
	}
	n.users[a.user], n.groups[a.group] = true, true
	for _, x := range a.extended {
		if !x.isACL() || len(n.users)+len(n.groups) > most {
			continue
		}
		for _, e := range aclEntries(x.Value) {
			switch e.tag() {
			case aclUser:
				n.users[e.number()] = true
			case aclGroup:
				n.groups[e.number()] = true
			}
		}
	}
}

// names returns note.Names.
func (n *needs) names() *Accounts {
	if n.users == nil {
		return nil
	}
	return &Accounts{hostUsers().names(n.users), hostGroups().names(n.groups)}
}

// result returns note.Owners and note.Holes.
func (n *needs) result() (owners []string, holes int64) {
	for _, owner := range n.owners {
		owners = append(owners, fmt.Sprintf("%d:%d", owner[0], owner[1]))
	}
	slices.Sort(owners)
	return owners, n.holes
}
