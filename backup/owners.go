package backup

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"os/user"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Accounts has the names of users and groups by their decimal numbers. A number without a name has "".
type Accounts struct {
	Users  map[string]string `json:"users,omitzero"`
	Groups map[string]string `json:"groups,omitzero"`
}

// Of returns the accounts of some owners, such as "33:33". It returns nil if a is nil.
func (a *Accounts) Of(owners []string) *Accounts {
	if a == nil {
		return nil
	}
	some := numbersOf(owners)
	for number := range some.Users {
		some.Users[number] = a.Users[number]
	}
	for number := range some.Groups {
		some.Groups[number] = a.Groups[number]
	}
	return &some
}

// numbersOf returns the accounts of some owners without their names.
func numbersOf(owners []string) Accounts {
	a := Accounts{map[string]string{}, map[string]string{}}
	for _, owner := range owners {
		user, group, _ := strings.Cut(owner, ":")
		a.Users[user], a.Groups[group] = "", ""
	}
	return a
}

// accountKind stands for the users or for the groups of this host.
type accountKind struct {
	noun   string
	prefix string                     // of its argument of chown
	name   func(number string) string // "" if there is none
	number func(name string) string   // "" if there is none
}

func hostUsers() accountKind {
	name := func(number string) string {
		u, _ := user.LookupId(number)
		return cmp.Or(u, new(user.User)).Username
	}
	number := func(name string) string {
		u, _ := user.Lookup(name)
		return cmp.Or(u, new(user.User)).Uid
	}
	return accountKind{"user", "", name, number}
}

func hostGroups() accountKind {
	name := func(number string) string {
		g, _ := user.LookupGroupId(number)
		return cmp.Or(g, new(user.Group)).Name
	}
	number := func(name string) string {
		g, _ := user.LookupGroup(name)
		return cmp.Or(g, new(user.Group)).Gid
	}
	return accountKind{"group", ":", name, number}
}

// names returns the names of some numbers. It has only the first of those without a name.
func (k accountKind) names(numbers map[int]bool) map[string]string {
	const mostUnnamed = 100
	names, unnamed := map[string]string{}, 0
	for _, n := range slices.Sorted(maps.Keys(numbers)) {
		number := strconv.Itoa(n)
		name := k.name(number)
		if name == "" {
			unnamed++
		}
		if name != "" || unnamed <= mostUnnamed {
			names[number] = name
		}
	}
	return names
}

// OwnerMap translates the owners of a recovery point to the accounts with their names on this host, as tar does.
// Other owners keep their numbers. The zero value changes nothing.
type OwnerMap struct {
	users, groups map[int]int
	// Warnings name the owners that keep their numbers, although those may be wrong here. Each has a remedy.
	Warnings []string
}

// MapOwners returns the translation for a restore to a path. names is nil for a recovery point of an earlier
// release: owners, such as "33:33", then has its numbers.
func MapOwners(names *Accounts, owners []string, path string) OwnerMap {
	const mostWarnings = 6
	recorded := names != nil
	all := *cmp.Or(names, new(numbersOf(owners)))
	var m OwnerMap
	m.users = m.translate(hostUsers(), all.Users, recorded, path)
	m.groups = m.translate(hostGroups(), all.Groups, recorded, path)
	if more := len(m.Warnings) - mostWarnings; more > 1 {
		m.Warnings = append(m.Warnings[:mostWarnings], fmt.Sprintf("the same applies to %d more users and groups", more))
	}
	return m
}

// translate returns the numbers that some accounts have on this host, and adds the warnings about the others.
func (m *OwnerMap) translate(k accountKind, names map[string]string, recorded bool, path string) map[int]int {
	numbers := map[int]int{}
	for _, number := range slices.Sorted(maps.Keys(names)) {
		from, err := strconv.Atoi(number)
		if err != nil || from == 0 { // root has that number everywhere
			continue
		}
		name := names[number]
		if to, err := strconv.Atoi(k.number(name)); err == nil && name != "" {
			numbers[from] = to
		} else if text := k.warning(number, name, recorded, path); text != "" {
			m.Warnings = append(m.Warnings, text)
		}
	}
	return numbers
}

// plainWord matches the names and paths that are safe in a command. The names come from another host.
var plainWord = regexp.MustCompile(`^[\w/][\w./@-]*$`)

// warning returns the text about an account that keeps its number, or "" if neither host has a name for that.
func (k accountKind) warning(number, name string, recorded bool, path string) string {
	here := k.name(number)
	if recorded && name == "" && here == "" { // as in a container, or with a directory service
		return ""
	}
	account := "NAME"
	if plainWord.MatchString(name) {
		account = name
	}
	if !plainWord.MatchString(path) {
		path = "PATH"
	}
	kept := fmt.Sprintf("its files keep the number %s (here: %s)", number, cmp.Or(here, "no "+k.noun))
	chown := fmt.Sprintf("chown -hR --from=%s%s %[1]s%[3]s %[4]s", k.prefix, number, account, path)
	if name != "" {
		return fmt.Sprintf("the %s %q does not exist on the host that restores, so %s: create it first, or run %s afterwards", k.noun, name, kept, chown)
	}
	return fmt.Sprintf("the recovery point has no name for a %s, so %s: if that is the wrong one, run %s afterwards", k.noun, kept, chown)
}

// Owner returns the translation of an owner such as "33:33".
func (m OwnerMap) Owner(owner string) string {
	var a attributes
	if _, err := fmt.Sscanf(owner, "%d:%d", &a.user, &a.group); err != nil {
		return owner
	}
	a = m.apply(a)
	return fmt.Sprintf("%d:%d", a.user, a.group)
}

// apply translates the owner, the group and the ACLs of a file.
func (m OwnerMap) apply(a attributes) attributes {
	a.user, a.group = translated(m.users, a.user), translated(m.groups, a.group)
	a.extended = slices.Clone(a.extended)
	for i, x := range a.extended {
		if x.isACL() {
			a.extended[i].Value = m.applyToACL(x.Value)
		}
	}
	return a
}

func translated(numbers map[int]int, from int) int {
	if to, found := numbers[from]; found {
		return to
	}
	return from
}

// The format of an ACL, from linux/posix_acl_xattr.h.
const (
	aclHeader, aclEntrySize = 4, 8
	aclUser, aclGroup       = 0x02, 0x08 // the tags of the entries with a number
)

func (x xattr) isACL() bool { return bytes.HasPrefix(x.Name, []byte("system.posix_acl_")) }

// aclEntry has a tag, the rights and a number.
type aclEntry []byte

func (e aclEntry) tag() uint16 { return binary.LittleEndian.Uint16(e) }
func (e aclEntry) number() int { return int(binary.LittleEndian.Uint32(e[4:])) }

// aclEntries returns the entries of an ACL, which share its bytes.
func aclEntries(acl []byte) (all []aclEntry) {
	for rest := acl[min(aclHeader, len(acl)):]; len(rest) >= aclEntrySize; rest = rest[aclEntrySize:] {
		all = append(all, aclEntry(rest[:aclEntrySize]))
	}
	return all
}

func (m OwnerMap) applyToACL(acl []byte) []byte {
	acl = slices.Clone(acl)
	for _, e := range aclEntries(acl) {
		switch e.tag() {
		case aclUser:
			binary.LittleEndian.PutUint32(e[4:], uint32(translated(m.users, e.number())))
		case aclGroup:
			binary.LittleEndian.PutUint32(e[4:], uint32(translated(m.groups, e.number())))
		}
	}
	return acl
}
