package config

import (
	"regexp"
	"slices"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"
)

func TestFoldersOverlapUnderOtherNames(t *testing.T) {
	const stores = `include: base.yaml
stores:
  shop: {s3: {endpoint: "https://s3.example", bucket: shop}}
  twin: {s3: {endpoint: "https://s3.example", bucket: shop}}
  spelled: {s3: {endpoint: "https://S3.example:443/", bucket: shop}}
  tenant: {s3: {endpoint: "https://s3.example", bucket: shop, credentials_file: tenant.credentials}}
  profile: {s3: {endpoint: "https://s3.example", bucket: shop, credentials_file: tenant.credentials, profile: other}}
  port: {s3: {endpoint: "https://s3.example:9000", bucket: shop}}
  bucket: {s3: {endpoint: "https://s3.example", bucket: shop-copy}}
  files: {site: city-a, dir: /srv/files}
  inside: {node: edge-a1, dir: /srv/files/a/copy}
  beside: {node: edge-a1, dir: /srv/files-copy}
  away: {site: city-b, dir: /srv/files}
  everywhere: {site: city-b, dir: /srv/files, shared: true}
datasets: `
	overlap := regexp.MustCompile(`found \S+ which (overlaps|may overlap) with [^:]+`)
	for datasets, want := range map[string][]string{
		"{a: {from: shop/a, to: twin}}":              {"found twin, which overlaps with the source in the store shop"},
		"{a: {from: shop, to: spelled/copy}}":        {"found spelled/copy, which overlaps with the source in the store shop"},
		"{a: {from: port/a, to: [shop, twin]}}":      {"found twin, which overlaps with the copy of dataset a in the store shop"},
		"{a: {from: files/a, to: inside}}":           {"found inside, which overlaps with the source in the store files"},
		"{a: {from: files/a, to: everywhere}}":       {"found everywhere, which overlaps with the source in the store files"},
		"{a: {from: files/a, to: [beside, away]}}":   nil,
		"{a: {from: shop/a, to: [port, bucket]}}":    nil,
		"{a: {from: shop/a, to: twin/a-copy}}":       nil,
		"{a: {from: shop/a, to: tenant/b}}":          nil,
		"{a: {from: shop/a, to: tenant}}":            {"found tenant, which may overlap with the source in the store shop"},
		"{a: {from: port/a, to: [tenant, profile]}}": {"found profile, which may overlap with the copy of dataset a in the store tenant"},

		"{a: {from: port/a, to: shop/all}, b: {from: port/b, to: twin/all}}": {"found twin/all, which overlaps with the copy of dataset a in the store shop"},
	} {
		text := messages(t, []txtar.File{{Name: "pharos.yaml", Data: []byte(stores + datasets)}})
		if found := overlap.FindAllString(text, -1); !slices.Equal(found, want) {
			t.Errorf("%s: found %q, expected %q", datasets, found, want)
		}
	}
}
