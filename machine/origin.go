package machine

import (
	"encoding/xml"
	"regexp"

	"libvirt.org/go/libvirtxml"
)

// Origin names the restore that has defined a machine. It is in the metadata of the definition, so it follows a
// migration. The machine that it has replaced has the same name and UUID.
type Origin struct {
	Dataset string `xml:"dataset,attr"`
	Run     string `xml:"run,attr"`
	// AtHome reports that the parts of the definition that use the host come from a Home.
	AtHome bool `xml:"home,attr,omitempty"`
}

type originElement struct {
	XMLName xml.Name `xml:"urn:pharos:origin origin"`
	Origin
}

var originText = regexp.MustCompile(`<origin xmlns="urn:pharos:origin"[^>]*(/>|>\s*</origin>)`)

// SetOrigin replaces the origin in a definition, and keeps the metadata of other programs.
func SetOrigin(d *libvirtxml.Domain, o Origin) {
	if d.Metadata == nil {
		d.Metadata = new(libvirtxml.DomainMetadata)
	}
	text, _ := xml.Marshal(originElement{Origin: o}) // it has only strings
	d.Metadata.XML = originText.ReplaceAllString(d.Metadata.XML, "") + string(text)
}

// OriginOf returns the origin in a definition, or the zero value if no run has restored the machine.
func OriginOf(d *libvirtxml.Domain) Origin {
	var e originElement
	if d.Metadata == nil || xml.Unmarshal([]byte(originText.FindString(d.Metadata.XML)), &e) != nil {
		return Origin{}
	}
	return e.Origin
}
