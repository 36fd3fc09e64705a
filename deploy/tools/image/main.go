// Command image writes the container image of Pharos for one architecture, without a container daemon.
//
// The archive is an OCI image layout. It also has the manifest.json of docker save, because Docker
// reads OCI layouts only with the containerd image store. Equal inputs give equal bytes.
package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"golang.org/x/crypto/x509roots/fallback/bundle"
)

// user is the ID of the user and the group pharos. It is a number in the image's configuration,
// because Kubernetes can't verify runAsNonRoot for a name.
const user = 65532

const mediaType = "application/vnd.oci.image."

type object = map[string]any

// entry is a file of an archive, or a folder if its name ends with a slash.
type entry struct {
	name         string
	mode         int64
	data         []byte
	owner        int
	capabilities string
}

func main() {
	log.SetFlags(0)
	if len(os.Args) < 5 {
		log.Fatal("usage: SOURCE_DATE_EPOCH=SECONDS image ARCHIVE VERSION ARCH PROGRAM [CONFIGURATION_FILE|LICENSE_FILE...]")
	}
	archive, version, arch := os.Args[1], os.Args[2], os.Args[3]
	date := time.Unix(must(strconv.ParseInt(os.Getenv("SOURCE_DATE_EPOCH"), 10, 64)), 0).UTC()
	layer := pack(files(os.Args[4], os.Args[5:]), date)
	check(os.WriteFile(archive, pack(layout(layer, version, arch, date), date), 0o644))
}

func files(program string, others []string) []entry {
	all := []entry{
		{name: "etc/", mode: 0o755},
		{name: "etc/group", mode: 0o644, data: fmt.Appendf(nil, "root:x:0:\npharos:x:%d:\n", user)},
		{name: "etc/passwd", mode: 0o644, data: fmt.Appendf(nil, "root:x:0:0::/:\npharos:x:%d:%[1]d::/var/lib/pharos:\n", user)},
		{name: "etc/pharos/", mode: 0o755},
		{name: "etc/ssl/", mode: 0o755},
		{name: "etc/ssl/certs/", mode: 0o755},
		{name: "etc/ssl/certs/ca-certificates.crt", mode: 0o644, data: certificates()},
		{name: "tmp/", mode: 0o1777},
		{name: "usr/", mode: 0o755},
		{name: "usr/bin/", mode: 0o755},
		{name: "usr/bin/pharos", mode: 0o755, data: must(os.ReadFile(program)), capabilities: capabilities()},
		{name: "usr/share/", mode: 0o755},
		{name: "usr/share/pharos/", mode: 0o755},
		{name: "var/", mode: 0o755},
		{name: "var/lib/", mode: 0o755},
		{name: "var/lib/pharos/", mode: 0o750, owner: user},
	}
	for _, file := range others {
		folder := "etc/pharos/"
		if strings.Contains(filepath.Base(file), "LICENSE") {
			folder = "usr/share/pharos/"
		}
		all = append(all, entry{name: folder + filepath.Base(file), mode: 0o644, data: must(os.ReadFile(file))})
	}
	return all
}

// certificates returns Mozilla's roots from a pinned module: those of the host would differ between
// builds. A PEM file can't express that a root is distrusted after a date, so such roots are left out.
func certificates() (text []byte) {
	for root := range bundle.Roots() {
		if root.Constraint == nil {
			text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root.Certificate})...)
		}
	}
	return text
}

// capabilities returns the program's file capabilities (struct vfs_cap_data). Without them, Docker
// gives an unprivileged user none. The process gets only those that the container has.
//
// They are permitted but not effective: otherwise the kernel would refuse to start the program in a
// container that lacks one of them. The node raises those that it needs.
func capabilities() string {
	const revision2, dacReadSearch, netBindService, netAdmin, netRaw = 0x02000000, 1 << 2, 1 << 10, 1 << 12, 1 << 13
	data := [5]uint32{revision2, dacReadSearch | netBindService | netAdmin | netRaw}
	return string(must(binary.Append(nil, binary.LittleEndian, data)))
}

// layout returns the files of the archive for an image with one layer.
func layout(layer []byte, version, arch string, date time.Time) []entry {
	all := []entry{{name: "blobs/", mode: 0o755}, {name: "blobs/sha256/", mode: 0o755}}
	add := func(name string, data []byte) { all = append(all, entry{name: name, mode: 0o644, data: data}) }
	blob := func(kind string, data []byte) (descriptor object, path string) {
		path = "blobs/" + strings.Replace(digest(data), ":", "/", 1)
		add(path, data)
		return object{"mediaType": mediaType + kind, "digest": digest(data), "size": len(data)}, path
	}
	layerBlob, layerPath := blob("layer.v1.tar+gzip", compress(layer))
	configBlob, configPath := blob("config.v1+json", encode(object{
		"created": date, "os": "linux", "architecture": arch, "config": settings(version),
		"rootfs":  object{"type": "layers", "diff_ids": []string{digest(layer)}},
		"history": []object{{"created": date, "created_by": "make packages"}},
	}))
	manifest, _ := blob("manifest.v1+json", encode(object{
		"schemaVersion": 2, "mediaType": mediaType + "manifest.v1+json", "config": configBlob, "layers": []object{layerBlob},
	}))
	// With localhost, the name is the same in Docker and Podman, and neither looks it up in a public registry.
	name := "localhost/pharos:" + regexp.MustCompile(`[^\w.-]`).ReplaceAllString(version, "-")
	manifest["platform"] = object{"os": "linux", "architecture": arch}
	manifest["annotations"] = object{"org.opencontainers.image.ref.name": name, "io.containerd.image.name": name}
	add("index.json", encode(object{"schemaVersion": 2, "mediaType": mediaType + "index.v1+json", "manifests": []object{manifest}}))
	add("manifest.json", encode([]object{{"Config": configPath, "RepoTags": []string{name}, "Layers": []string{layerPath}}}))
	add("oci-layout", encode(object{"imageLayoutVersion": "1.0.0"}))
	return all
}

func settings(version string) object {
	return object{
		"User":         fmt.Sprintf("%d:%[1]d", user),
		"Entrypoint":   []string{"/usr/bin/pharos"},
		"Cmd":          []string{"serve"},
		"Env":          []string{"PATH=/usr/bin"},
		"WorkingDir":   "/",
		"ExposedPorts": object{"53/tcp": object{}, "53/udp": object{}},
		"Volumes":      object{"/var/lib/pharos": object{}},
		"Labels": object{
			"org.opencontainers.image.title":    "Pharos",
			"org.opencontainers.image.version":  version,
			"org.opencontainers.image.licenses": "Apache-2.0",
		},
	}
}

func pack(entries []entry, date time.Time) []byte {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, e := range entries {
		h := tar.Header{Name: e.name, Mode: e.mode, Size: int64(len(e.data)), Uid: e.owner, Gid: e.owner, ModTime: date}
		if e.capabilities != "" {
			h.PAXRecords = map[string]string{"SCHILY.xattr.security.capability": e.capabilities}
		}
		check(w.WriteHeader(&h))
		must(w.Write(e.data))
	}
	check(w.Close())
	return b.Bytes()
}

func compress(data []byte) []byte {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	must(w.Write(data))
	check(w.Close())
	return b.Bytes()
}

func digest(data []byte) string { return fmt.Sprintf("sha256:%x", sha256.Sum256(data)) }

func encode(value any) []byte { return must(json.Marshal(value)) }

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal("image: ", err)
	}
}
