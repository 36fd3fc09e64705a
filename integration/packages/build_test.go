package packages

import (
	"os/exec"
	"regexp"
	"testing"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

const gitUser = "export GIT_{AUTHOR,COMMITTER}_{NAME=test,EMAIL=test@example.com} GIT_CONFIG_GLOBAL=/dev/null\n"

// checkout clones the repository with its uncommitted changes. All files get other times and modes.
func checkout(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	shell(t, dir, `umask 077; git clone -q "$1" .; git -C "$1" diff --binary HEAD | git apply --index --allow-empty`, testkit.Path(t, "."))
	return dir
}

func TestReproducible(t *testing.T) {
	tier.Packages(t)
	dir := checkout(t)
	shell(t, dir, `umask 077; echo secret >examples/untracked.key; TZ=Asia/Tokyo GOAMD64=v3 unshare --uts sh -c 'hostname other; make packages'`)
	const sums = "cd dist; sha256sum --quiet -c SHA256SUMS; sha256sum *"
	if first, second := shell(t, testkit.Path(t, "."), sums), shell(t, dir, sums); first != second {
		t.Errorf("the second build has\n%s\nexpected\n%s", second, first)
	}
}

// TestGoInstall runs the command of docs/install.md with a module proxy in a folder, which has this
// checkout as a release. That fails if go.mod has a replace, or the program needs a file that a module lacks.
func TestGoInstall(t *testing.T) {
	tier.Packages(t)
	command := regexp.MustCompile("`([^`]*go install [^`]*)`").FindStringSubmatch(shell(t, testkit.Path(t, "docs"), "cat install.md"))
	if command == nil {
		t.Fatal("docs/install.md does not name go install")
	}
	version := shell(t, checkout(t), `module=$(go list -m); versions=$1/proxy/$module/@v; mkdir -p "$versions"
		git archive --format=zip --prefix="$module@v0.2.0/" -o "$versions/v0.2.0.zip" "$(git write-tree)" -- . ':!deploy/tools'
		cp go.mod "$versions/v0.2.0.mod"; echo '{"Version": "v0.2.0"}' >"$versions/v0.2.0.info"; echo v0.2.0 >"$versions/list"
		export GOPROXY="file://$1/proxy,file://$(go env GOMODCACHE)/cache/download,$(go env GOPROXY)"
		export GOMODCACHE=$1/modules GOFLAGS="-trimpath -modcacherw" GOSUMDB=off GOBIN=$1/bin
		cd "$1"; `+command[1]+` 2>log || cat log; bin/pharos version`, t.TempDir())
	if !regexp.MustCompile(`^pharos v0\.2\.0 `).MatchString(version) {
		t.Errorf("found %q, expected the version of the module", version)
	}
}

// nfpm writes absolute paths, so the cpio that rpmlint runs would unpack the package over this host.
func TestLint(t *testing.T) {
	tier.Packages(t)
	shell(t, testkit.Path(t, "."), `lintian --allow-root --fail-on error dist/*.deb
		printf '#!/bin/sh\nexec %s --no-absolute-filenames "$@"\n' "$(command -v cpio)" >"$1/cpio"
		chmod +x "$1/cpio"
		PATH=$1:$PATH rpmlint -c deploy/package/rpmlint.toml dist/*.rpm`, t.TempDir())
}

func TestComponents(t *testing.T) {
	tier.Packages(t)
	shell(t, testkit.Path(t, "dist"), `for arch in amd64 arm64; do
		for text in '"bomFormat": "CycloneDX"' pkg:golang/github.com/miekg/dns@v pkg:golang/std@; do grep -qF "$text" pharos_*_$arch.cdx.json; done
	done`)
}

// Each version must be an upgrade of the one before, for dpkg and for rpm.
func TestVersions(t *testing.T) {
	tier.Packages(t)
	const snapshot = `git\d{14}\.[0-9a-f]{8}`
	dir, before := t.TempDir(), "0.0.9"
	for _, step := range []struct{ change, version string }{
		{"git init -q; touch a; printf '## Unreleased\\n## 0.1.0 (soon)\\n## 0.0.9\\n' >CHANGELOG.md; git add .; GIT_COMMITTER_DATE=2026-01-01T10:00Z git commit -qm a; git tag vendor", `0\.1\.0~` + snapshot},
		{"GIT_COMMITTER_DATE=2026-01-01T10:01Z git commit -qm b --allow-empty", `0\.1\.0~` + snapshot},
		{"git tag v0.1.0-rc.1", `0\.1\.0~rc\.1`},
		{"git commit -qm c --allow-empty", `0\.1\.0~rc\.1\+` + snapshot},
		{"git tag -am rc v0.1.0-rc.2", `0\.1\.0~rc\.2`},
		{"git tag v0.1.0", `0\.1\.0`},
		{"echo >a", `0\.1\.0\+` + snapshot + `\.dirty`},
		{"git commit -qam d; git tag v0.9.0", `0\.9\.0`},
		{"git commit -qm e --allow-empty; git tag v0.10.0", `0\.10\.0`},
	} {
		version := shell(t, dir, gitUser+step.change+`; "$1"`, testkit.Path(t, "deploy/package/version"))
		if !regexp.MustCompile("^" + step.version + "$").MatchString(version) {
			t.Fatalf("%s: found %s, expected %s", step.change, version, step.version)
		}
		if exec.Command("dpkg", "--compare-versions", before, "lt", version).Run() != nil {
			t.Errorf("for dpkg, %s is not after %s", version, before)
		}
		if shell(t, dir, `rpm --eval "%{lua:print(rpm.vercmp('$1', '$2'))}"`, before, version) != "-1" {
			t.Errorf("for rpm, %s is not after %s", version, before)
		}
		before = version
	}
}
