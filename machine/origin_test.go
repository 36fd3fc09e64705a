package machine

import (
	"strings"
	"testing"

	"libvirt.org/go/libvirtxml"
)

func TestOrigin(t *testing.T) {
	const other = `<app:owner xmlns:app="https://example.com/app">shop</app:owner>`
	d := new(libvirtxml.Domain)
	if found := OriginOf(d); found != (Origin{}) {
		t.Errorf("found %v, expected no origin", found)
	}
	d.Metadata = &libvirtxml.DomainMetadata{XML: `<origin xmlns="urn:pharos:origin" dataset="web-1" run="shop-1"/>` + other}
	for _, want := range []Origin{{Dataset: "web-1", Run: "shop-2", AtHome: true}, {Dataset: "web-1", Run: "shop-3"}} {
		SetOrigin(d, want)
		if found := OriginOf(d); found != want || !strings.Contains(d.Metadata.XML, other) {
			t.Errorf("found %v in %s, expected %v and the other element", found, d.Metadata.XML, want)
		}
	}
}
