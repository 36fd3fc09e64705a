package config

import (
	"cmp"
	"fmt"
	"net/netip"
	"net/url"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// text reads any scalar as written.
func (d *decoder) text(dst *string) decodeFunc {
	return func(n *yamlNode) {
		n.accepts(textForm)
		switch {
		case n.kind != scalar:
			d.expected(n, "a text")
		case n.text == "":
			d.errorf(n, "is empty")
		default:
			*dst = n.text
		}
	}
}

// withText returns a decodeFunc that passes on a text that is not empty.
func (d *decoder) withText(read func(n *yamlNode, text string)) decodeFunc {
	return func(n *yamlNode) {
		if n.accepts(nameForm) {
			return
		}
		var text string
		d.text(&text)(n)
		if text != "" {
			read(n, text)
		}
	}
}

// distinct returns a decodeFunc for a list of different values. single allows a value without a
// list.
func (d *decoder) distinct[T comparable](dst *[]T, items string, single bool, read func(*T) decodeFunc) decodeFunc {
	return func(n *yamlNode) {
		d.eachItem(n, items, single, func(v *yamlNode) {
			var one, invalid T
			read(&one)(v)
			switch {
			case one == invalid:
			case slices.Contains(*dst, one):
				d.errorf(v, "found %s twice", v.describe())
			default:
				*dst = append(*dst, one)
			}
		})
	}
}

func (d *decoder) boolean(dst *bool) decodeFunc {
	return func(n *yamlNode) {
		n.accepts(booleanForm)
		switch {
		case n.kind == scalar && !n.quoted && n.text == "true":
			*dst = true
		case n.kind == scalar && !n.quoted && n.text == "false":
			*dst = false
		default:
			d.expected(n, "true or false")
		}
	}
}

// integer reads a whole number from least to most.
func (d *decoder) integer[T ~int | ~uint8 | ~uint16 | ~uint32](dst *T, least, most int) decodeFunc {
	return func(n *yamlNode) {
		n.accepts(form{Type: "integer", Minimum: &least, Maximum: &most})
		v, err := strconv.Atoi(n.text)
		isNumber := n.kind == scalar && !n.quoted && err == nil
		if !isNumber || v < least || v > most {
			d.expected(n, fmt.Sprintf("a whole number from %d to %d", least, most))
			return
		}
		if plain := strconv.Itoa(v); plain != n.text { // some YAML parsers read 0443 as octal
			d.expected(n, plain)
			return
		}
		*dst = T(v)
	}
}

// choice is a word that a key accepts, and its value.
type choice[T any] struct {
	text  string
	value T
}

// values returns choices whose words are the texts of their values.
func values[T any](all ...T) []choice[T] {
	choices := make([]choice[T], len(all))
	for i, v := range all {
		choices[i] = choice[T]{fmt.Sprint(v), v}
	}
	return choices
}

// oneOf reads one of a few words.
func (d *decoder) oneOf[T any](dst *T, choices ...choice[T]) decodeFunc {
	return func(n *yamlNode) {
		texts := words.Each(choices, func(c choice[T]) string { return c.text })
		n.accepts(wordsForm(texts...))
		for _, w := range choices {
			if n.kind == scalar && n.text == w.text {
				*dst = w.value
				return
			}
		}
		if n.kind == scalar {
			if w := words.Suggest(n.text, texts); w != "" {
				d.errorf(n, "found %s, expected %s: did you mean %q?", n.describe(), orList(texts), w)
				return
			}
		}
		d.expected(n, orList(texts))
	}
}

// duration reads a duration from least to most.
func (d *decoder) duration(dst *time.Duration, least, most time.Duration) decodeFunc {
	return func(n *yamlNode) {
		n.accepts(durationForm)
		if n.kind != scalar {
			d.expected(n, "a duration such as 500ms, 10s or 5m")
			return
		}
		v, err := policy.ParseDuration(n.text)
		switch {
		case err != nil:
			d.errorf(n, "%v", err)
		case v < least || v > most:
			d.errorf(n, "found %s, expected a duration from %s to %s", n.describe(), formatDuration(least), formatDuration(most))
		default:
			*dst = v
		}
	}
}

// seconds reads a duration of whole seconds, the unit of TTLs.
func (d *decoder) seconds(dst *time.Duration, least, most time.Duration) decodeFunc {
	return func(n *yamlNode) {
		before := len(d.errors)
		d.duration(dst, least, most)(n)
		if len(d.errors) == before && *dst%time.Second != 0 {
			d.errorf(n, "found %s, expected whole seconds, the unit of TTLs", n.describe())
			*dst = dst.Truncate(time.Second)
		}
	}
}

// formatDuration returns a duration as written in a configuration: 5m instead of 5m0s.
func formatDuration(v time.Duration) string {
	if v >= 24*time.Hour && v%(24*time.Hour) == 0 {
		return fmt.Sprintf("%dd", v/(24*time.Hour))
	}
	return words.Exact(v)
}

// address reads the IP address of a host.
func (d *decoder) address(dst *netip.Addr) decodeFunc {
	return func(n *yamlNode) {
		n.accepts(stringForm)
		const form = "an IP address"
		if n.kind != scalar {
			d.expected(n, form+quotesHint(n))
			return
		}
		a, err := netip.ParseAddr(n.text)
		switch {
		case err != nil && isPrefix(n.text):
			d.expected(n, "an address, not a prefix")
		case err != nil && isAddrPort(n.text):
			d.expected(n, "an address without a port")
		case err != nil:
			d.expected(n, form+", such as 192.0.2.1 or 2001:db8::1")
		case a.Is4In6():
			d.errorf(n, "found %s, expected %s", n.describe(), a.Unmap())
		case a.Zone() != "":
			d.expected(n, "an address without a zone")
		case a.IsUnspecified(), a.IsMulticast(), a == netip.AddrFrom4([4]byte{255, 255, 255, 255}):
			d.expected(n, "the address of one host")
		default:
			*dst = a
		}
	}
}

func isPrefix(s string) bool   { _, err := netip.ParsePrefix(s); return err == nil }
func isAddrPort(s string) bool { _, err := netip.ParseAddrPort(s); return err == nil }

// quotesHint returns a hint for an address without quotes that YAML parsed as a mapping. Inside
// braces, the parser treats any colon as the end of a key.
func quotesHint(n *yamlNode) string {
	if n.kind == mapping {
		return " (inside braces, an address with a colon must be in quotes)"
	}
	return ""
}

// prefix reads a network. Its host bits must be zero.
func (d *decoder) prefix(dst *netip.Prefix) decodeFunc {
	return func(n *yamlNode) {
		n.accepts(stringForm)
		const form = "a network such as 10.1.0.0/16"
		if n.kind != scalar {
			d.expected(n, form+quotesHint(n))
			return
		}
		p, err := netip.ParsePrefix(n.text)
		switch a, aerr := netip.ParseAddr(n.text); {
		case err != nil && aerr == nil:
			d.errorf(n, "found %s, expected %s: did you mean %s/%d?", n.describe(), form, a, a.BitLen())
		case err != nil:
			d.expected(n, form)
		case p.Addr().Is4In6():
			d.errorf(n, "found %s, expected an IPv4 network", n.describe())
		case p != p.Masked():
			d.errorf(n, "found %s, which has host bits set: did you mean %s?", n.describe(), p.Masked())
		default:
			*dst = p
		}
	}
}

// addrPort reads an address and port. port is the default port, or 0 if there is none.
func (d *decoder) addrPort(dst *netip.AddrPort, port uint16) decodeFunc {
	return func(n *yamlNode) {
		n.accepts(stringForm)
		example := cmp.Or(port, 8443)
		form := fmt.Sprintf(`an address and port, such as 192.0.2.1:%d or "[2001:db8::1]:%d"`, example, example)
		if n.kind != scalar {
			d.expected(n, form+quotesHint(n))
			return
		}
		ap, err := netip.ParseAddrPort(n.text)
		if err != nil {
			if a, aerr := netip.ParseAddr(strings.Trim(n.text, "[]")); aerr == nil && port != 0 {
				ap, err = netip.AddrPortFrom(a, port), nil
			}
		}
		switch {
		case err != nil:
			d.expected(n, form)
		case ap.Addr().Zone() != "":
			d.expected(n, "an address without a zone")
		default:
			*dst = netip.AddrPortFrom(ap.Addr().Unmap(), ap.Port())
		}
	}
}

// percent reads a percentage such as 0.1%, and stores it as a fraction of 1.
func (d *decoder) percent(dst *float64) decodeFunc {
	return func(n *yamlNode) {
		n.accepts(percentForm)
		text, ok := strings.CutSuffix(n.text, "%")
		v, err := strconv.ParseFloat(text, 64)
		isPercentage := n.kind == scalar && ok && err == nil
		if !isPercentage || v < 0 || v > 100 {
			d.expected(n, "a percentage from 0% to 100%, such as 0.1%")
			return
		}
		*dst = v / 100
	}
}

// bandwidth reads a number of bits per second, such as 400Mbit/s.
func (d *decoder) bandwidth(dst *uint64) decodeFunc {
	return func(n *yamlNode) {
		n.accepts(form{Type: "string", Pattern: "[kMG]bit/s$"})
		const form = "a bandwidth such as 100kbit/s, 400Mbit/s or 1Gbit/s"
		for unit, size := range map[string]float64{"kbit/s": 1e3, "Mbit/s": 1e6, "Gbit/s": 1e9} {
			if text, ok := strings.CutSuffix(n.text, unit); ok && n.kind == scalar {
				v, err := strconv.ParseFloat(text, 64)
				if err != nil || v*size < 1000 || v*size > 1e13 {
					break
				}
				*dst = uint64(v * size)
				return
			}
		}
		d.expected(n, form)
	}
}

// name reads the name of an object, such as a node.
func (d *decoder) name(dst *string, object string) decodeFunc {
	return d.withText(func(n *yamlNode, text string) {
		if reason := nameProblem(text); reason != "" {
			d.errorf(n, "%s is not a valid %s name: %s", n.describe(), object, reason)
			return
		}
		*dst = text
	})
}

// textUpTo reads a text of at most max bytes.
func (r *settingsReader) textUpTo(dst *string, max int) decodeFunc {
	return func(n *yamlNode) {
		r.text(dst)(n)
		if len(*dst) > max {
			r.errorf(n, "is longer than %d bytes", max)
		}
	}
}

func isHTTPS(url string) bool { return strings.HasPrefix(url, "https://") }

// url reads an HTTP URL, in which {address} stands for the address of the target.
func (r *settingsReader) url(dst *string) decodeFunc {
	return r.withText(func(n *yamlNode, text string) {
		u, err := url.Parse(strings.ReplaceAll(text, "{address}", "192.0.2.1"))
		n = withoutCredentials(n)
		switch {
		case err != nil:
			r.expected(n, `a URL such as "https://{address}/healthz"`)
		case u.Scheme != "http" && u.Scheme != "https":
			r.expected(n, "a URL that begins with http:// or https://")
		case u.Hostname() == "":
			r.expected(n, `a URL with a host, such as "https://{address}/healthz"`)
		case strings.ContainsAny(u.Host, "{}") || strings.Contains(u.Path, "{"):
			r.errorf(n, "found %s, expected no placeholder except {address}", n.describe())
		case u.User != nil:
			r.errorf(n, "contains a user name: use the header Authorization")
		default:
			*dst = text
		}
	})
}

// credentials matches the parts of a URL that can have a password or a token, also in an invalid URL.
var credentials = regexp.MustCompile(`(?s)^(\w+://)?.*@|\?.*`)

// withoutCredentials returns a URL as errors may show it.
func withoutCredentials(n *yamlNode) *yamlNode {
	shown := *n
	shown.text = credentials.ReplaceAllString(n.text, "${1}…")
	return &shown
}

func (r *settingsReader) regexp(dst *string) decodeFunc {
	return func(n *yamlNode) {
		r.text(dst)(n)
		if _, err := regexp.Compile(*dst); err != nil {
			r.errorf(n, "is not a regular expression: %s", oneLine(strings.TrimPrefix(err.Error(), "error parsing regexp: ")))
		}
	}
}

// file reads a path. A relative path starts at the directory of the main file.
func (r *settingsReader) file(dst *string) decodeFunc {
	return r.withText(func(n *yamlNode, path string) {
		if !filepath.IsAbs(path) {
			path = filepath.Join(r.dir, path)
		}
		*dst = filepath.Clean(path)
		r.s.fileNames[n.path()], r.namedPaths = n.at, append(r.namedPaths, *dst)
	})
}

// argv reads the absolute path of a program, and its arguments.
func (r *settingsReader) argv(n *yamlNode) []string {
	var argv []string
	r.eachItem(n, "a program and its arguments", false, func(v *yamlNode) {
		var s string
		if v.kind != scalar || v.text != "" || v.shape != nil { // an argument can be empty
			r.text(&s)(v)
		}
		argv = append(argv, s)
	})
	if len(argv) > 0 && !filepath.IsAbs(argv[0]) {
		if len(n.items) > 0 {
			n = n.items[0]
		}
		r.errorf(n, "found %s, expected the absolute path of a program", n.describe())
	}
	return argv
}

// domain reads a domain name and stores its canonical form: lower case, with a final dot.
func (d *decoder) domain(dst *string) decodeFunc {
	return d.withText(func(n *yamlNode, text string) {
		reason := domainProblem(text)
		if _, err := netip.ParseAddr(text); err == nil {
			reason = cmp.Or(reason, "it is an address")
		}
		if reason != "" {
			d.errorf(n, "%s is not a domain name: %s", n.describe(), reason)
			return
		}
		*dst = dns.CanonicalName(text)
	})
}

// domainProblem returns the reason why s is not a domain name, or "" if it is valid.
func domainProblem(s string) string {
	if strings.Contains(s, "://") {
		return "it is a URL"
	}
	for _, c := range s {
		switch {
		case c > '~':
			return "use the xn-- form of an internationalized name"
		case c <= ' ', strings.ContainsRune(`"();@$`, c):
			return "it contains " + strconv.Quote(abbreviate(string(c)))
		}
	}
	if s == "." {
		return ""
	}
	if strings.Contains(s, "..") || strings.HasPrefix(s, ".") {
		return "it has an empty label"
	}
	for label := range strings.SplitSeq(strings.TrimSuffix(s, "."), ".") {
		if len(label) > 63 && !strings.Contains(label, `\`) {
			return "a label is longer than 63 bytes"
		}
	}
	if _, ok := dns.IsDomainName(s); !ok {
		return "it is longer than 255 bytes, or malformed"
	}
	return ""
}

func (r *settingsReader) urlWithoutTemplate(dst *string) decodeFunc {
	return func(n *yamlNode) {
		if strings.Contains(n.text, "{") {
			r.expected(withoutCredentials(n), "a URL without placeholders")
			return
		}
		r.url(dst)(n)
	}
}

// syslog reads the address of a syslog server.
func (r *settingsReader) syslog(dst *string) decodeFunc {
	return func(n *yamlNode) {
		n.accepts(stringForm)
		if n.text != "local" && !isAddrPort(n.text) {
			r.expected(n, `local, or an address and UDP port such as 192.0.2.9:514`)
			return
		}
		*dst = n.text
	}
}
