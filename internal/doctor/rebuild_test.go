package doctor

import (
	"testing"
)

func TestRebuildProgramIsNotCalledWithoutAServer(t *testing.T) {
	t.Parallel()
	noServer := row{"shopdb at ...", NotTested, "it needs another member that accepts the admin account", "run pharos doctor databases"}
	unknown := row{"shopdb", NotTested, "only rebuild-postgresql can be called without a rebuild", "rehearse a switchover"}
	for _, tt := range []struct {
		argv []string
		want []row
	}{
		{nil, []row{{"shopdb", Warning, "a former primary may need a rebuild by hand", "set databases.shopdb.rebuild"}}},
		{[]string{"/missing/rebuild"}, []row{{"shopdb", Failed, "...no such file...", "install /missing/rebuild, ..."}, unknown}},
		{[]string{"/bin/sh", "rebuild-postgresql", "--force"}, []row{{"shopdb", OK, "/bin/sh is installed", ""}, unknown}},
		{[]string{"/bin/sh", "rebuild-postgresql"}, []row{noServer, noServer}},
	} {
		in := pairOf(t, "rebuild")
		in.CallRebuild = true
		in.Settings.Databases.Databases[0].Rebuild = tt.argv
		expect(t, in, "rebuild", tt.want...)
	}
}
