package bgp

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"math"
	"net"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/safeguard/atomicfile"
	"github.com/scloudstack/pharos/safeguard/bounded"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// device has the VIP addresses. Packets for them arrive on other devices.
const device = "lo"

// addresses keeps VIP addresses on the host. It removes only those that it added.
type addresses struct {
	log  *slog.Logger
	file string
	own  map[netip.Addr]bool // added by this speaker, also before a crash
}

// ownFile is the content of Config.AddressFile. A reboot removes all addresses, so that the file of
// another boot counts for nothing.
type ownFile struct {
	Boot      string       `json:"boot"`
	Addresses []netip.Addr `json:"addresses"`
}

func newAddresses(file string, log *slog.Logger) *addresses {
	a := &addresses{log: log, file: file, own: map[netip.Addr]bool{}}
	if file == "" {
		return a
	}
	var f ownFile
	text, err := bounded.ReadFile(file, 1<<20)
	if err == nil {
		err = json.Unmarshal(text, &f)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Warn("VIP addresses from before the start may stay on the host", "file", file, "error", err)
	}
	if f.Boot == bootID() {
		for _, address := range f.Addresses {
			a.own[address] = true
		}
	}
	return a
}

// RemoveAddresses removes the VIPs that a crashed speaker has left on the host, by its
// Config.AddressFile. It returns those that it can't remove.
func RemoveAddresses(file string, log *slog.Logger) []netip.Addr {
	a := newAddresses(file, log)
	if len(a.own) == 0 {
		return nil
	}
	a.keep(nil)
	return slices.SortedFunc(maps.Keys(a.own), netip.Addr.Compare)
}

func bootID() string {
	text, _ := os.ReadFile("/proc/sys/kernel/random/boot_id")
	return string(bytes.TrimSpace(text))
}

// keep adds missing addresses and removes the addresses that it added and that are no longer
// wanted. It returns the reason for each address that is still missing.
func (a *addresses) keep(wanted []netip.Addr) map[netip.Addr]error {
	lo, present, err := listAddresses()
	missing := map[netip.Addr]error{}
	if err != nil {
		for _, address := range wanted {
			missing[address] = err
		}
		return missing
	}
	var add []netip.Addr
	for _, address := range wanted {
		if !present[address] {
			add = append(add, address)
		}
	}
	remove := slices.DeleteFunc(slices.Collect(maps.Keys(a.own)), func(o netip.Addr) bool { return slices.Contains(wanted, o) })
	if len(add) == 0 && len(remove) == 0 {
		return missing
	}
	for _, address := range add {
		a.own[address] = true
	}
	a.save() // before the change, so that a crash in between leaves nothing behind
	for _, address := range add {
		if err := netlink.AddrAdd(lo, onLoopback(address)); err != nil {
			missing[address] = explain(address, err)
			delete(a.own, address)
		}
	}
	for _, address := range remove {
		if err := netlink.AddrDel(lo, onLoopback(address)); err != nil && present[address] {
			a.log.Warn("VIP address not removed", "address", address, "device", device, "error", err)
			continue
		}
		delete(a.own, address)
	}
	a.save()
	return missing
}

func listAddresses() (netlink.Link, map[netip.Addr]bool, error) {
	lo, err := netlink.LinkByName(device)
	if err != nil {
		return nil, nil, fmt.Errorf("device %s: %w", device, err)
	}
	list, err := netlink.AddrList(lo, netlink.FAMILY_ALL)
	if err != nil {
		return nil, nil, fmt.Errorf("addresses of device %s: %w", device, err)
	}
	present := map[netip.Addr]bool{}
	for _, a := range list {
		if address, ok := netip.AddrFromSlice(a.IP); ok {
			present[address.Unmap()] = true
		}
	}
	return lo, present, nil
}

// onLoopback returns an address that the host never chooses as the source of its own connections:
// an IPv4 address by its scope, an IPv6 address by its expired preferred lifetime.
func onLoopback(address netip.Addr) *netlink.Addr {
	a := &netlink.Addr{IPNet: &net.IPNet{IP: address.AsSlice(), Mask: net.CIDRMask(address.BitLen(), address.BitLen())}}
	if address.Is4() {
		a.Scope = int(netlink.SCOPE_HOST)
	} else {
		a.ValidLft = math.MaxInt32
	}
	return a
}

func explain(address netip.Addr, err error) error {
	command := fmt.Sprintf("ip address add %s/%d dev %s", address, address.BitLen(), device)
	if errors.Is(err, unix.EPERM) {
		return fmt.Errorf("%s is not on this host, and the node lacks CAP_NET_ADMIN to add it (drop-in bgp.conf of the systemd unit); run: %s", address, command)
	}
	return fmt.Errorf("%s is not on this host: %w; run: %s", address, err, command)
}

// save writes the file. The page cache outlives a crash of the process, so there is no fsync.
func (a *addresses) save() {
	if a.file == "" {
		return
	}
	text, err := json.Marshal(ownFile{Boot: bootID(), Addresses: slices.SortedFunc(maps.Keys(a.own), netip.Addr.Compare)})
	if err == nil {
		err = atomicfile.WriteUnsynced(a.file, text, 0o600)
	}
	if err != nil {
		a.log.Warn("VIP addresses stay on the host if this process crashes", "error", err)
	}
}

// watchAddresses calls changed after each change of an address on the host, until the context ends.
func watchAddresses(ctx context.Context, changed func()) {
	for ctx.Err() == nil {
		updates := make(chan netlink.AddrUpdate)
		if err := netlink.AddrSubscribe(updates, ctx.Done()); err == nil {
			for range updates {
				changed()
			}
		}
		// The kernel ends the subscription if events arrive too fast, and loses some.
		if supervise.Sleep(ctx, time.Second) {
			changed()
		}
	}
}
