package doctor

import (
	"testing"

	"github.com/scloudstack/pharos/policy"
)

var (
	userRow  = row{"user", OK, "the tests run as pharos", ""}
	validRow = row{".../pharos.yaml", OK, "is valid, with its zones", ""}
)

func TestConfigurationWithErrorsIsNotValid(t *testing.T) {
	t.Parallel()
	in := newFolder(t).load(single("probe"))
	broken := policy.Problem{File: "shop.zone", Line: 3, Text: "no SOA record"}
	in.Errors = policy.Problems{broken}
	in.Warnings = policy.Problems{broken, {File: "shop.zone", Line: 4, Text: "long TTL"}}
	expect(t, in, "configuration", userRow,
		row{"", Failed, "shop.zone:3: no SOA record", "correct the line, or the file that it names"},
		row{"", Warning, "shop.zone:4: long TTL", ""})
}

func TestChangeThatNeedsARestartFails(t *testing.T) {
	t.Parallel()
	f := newFolder(t)
	f.write("pharos.yaml", single("probe"))
	in := f.start("a")
	f.write("pharos.yaml", single("probe, plan"))
	expect(t, in, "configuration", userRow, validRow, row{"reload", Failed, "...restart...", "correct it, or restart the node ..."})
}

// The sandbox of a node can hide a file that doctor reads. Here, the file changes after doctor has read it.
func TestFilesThatTheNodeRejectsFail(t *testing.T) {
	t.Parallel()
	f := newFolder(t)
	f.write("pharos.yaml", single("probe"))
	in := f.start("a")
	f.write("pharos.yaml", single("probe")+"\nunknown: 1\n")
	expect(t, in, "configuration", userRow, validRow, row{"reload", Failed, "...unknown...", "correct it, or let the node read ..."})
}
