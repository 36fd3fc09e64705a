package doctor

import (
	"syscall"
	"testing"

	"github.com/scloudstack/pharos/store/storetest"
)

func TestSpecialFilesInAnApplicationFolder(t *testing.T) {
	t.Parallel()
	f := newFolder(t)
	f.write("east/report", "text")
	must(t, syscall.Mkfifo(f.path("east/pipe"), 0o600))
	f.write("shop.zone", zoneFile)
	in := f.load(f.pair("dns, probe, replicate") + dnsSection + `
services:
  shop: {names: [www.shop.example.], endpoints: [{site: east, address: 192.0.2.1}, {site: west, address: 192.0.2.2}], needs: {datasets: [files]}}
stores: {east: {node: a, dir: $DIR/east}, west: {node: b, dir: $DIR/west}}
datasets: {files: {from: east, to: west}}`)
	expect(t, in, "stores",
		row{"source of files", OK, "east can be listed", ""},
		row{"east", OK, "can be written: ...", ""},
		row{"west", NotTested, "another node serves it, and does not answer", afterStart},
		row{"folder of files", NotTested, "the rights of the node and the folders of the other sites are not known", afterStart},
		row{"folder of files", Warning, "it has 1 special file, such as pipe: ...", "create them at each site, if the application needs them"})
}

func TestACLsAtTheSourceOfAPlainCopy(t *testing.T) {
	t.Parallel()
	f := newFolder(t)
	f.write("east/report", "text")
	storetest.SetACL(t, f.path("east/report"), "windows")
	in := f.load(f.pair("replicate") + `
stores: {east: {node: a, dir: $DIR/east}, west: {node: b, dir: $DIR/west}}
datasets: {files: {from: east, to: west}}`)
	expect(t, in, "stores",
		row{"source of files", OK, "east can be listed", ""},
		row{"west", NotTested, "another node serves it, and does not answer", afterStart},
		row{
			"folder of files", Warning,
			"it has 1 file, such as report: their ACLs are not copied, so some users lose their access to the copies, and older copies may be more open than their source",
			"close those copies with chmod go=, and use recovery points with places if other users than the owner need the files",
		})
}
