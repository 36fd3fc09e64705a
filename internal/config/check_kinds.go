package config

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/probe"
)

// checkKindKeys returns the keys that select the kind of a check.
func (r *settingsReader) checkKindKeys(c *check) []key {
	return []key{
		optional("http", func(n *yamlNode) { c.HTTP = r.http(n) }),
		optional("tcp", func(n *yamlNode) { c.TCP = r.tcp(n) }),
		optional("icmp", func(n *yamlNode) { c.ICMP = r.icmp(n) }),
		optional("dns", func(n *yamlNode) { c.DNS = r.dnsCheck(n) }),
		optional("exec", func(n *yamlNode) { c.Exec = r.exec(n) }),
	}
}

func (r *settingsReader) http(n *yamlNode) *probe.HTTP {
	h := new(probe.HTTP)
	newConnection := true
	var tls *probe.TLS
	r.object(n, "check.http",
		required("url", r.url(&h.URL)),
		optional("method", r.oneOf(&h.Method, values("GET", "HEAD", "OPTIONS", "POST")...)),
		optional("host", r.text(&h.Host)),
		optional("headers", func(v *yamlNode) { h.Headers = r.headers(v) }),
		optional("expect", r.statuses(&h.Expect)),
		optional("body", r.regexp(&h.Body)),
		optional("tls", func(v *yamlNode) { tls = r.tls(v) }),
		optional("follow_redirects", r.integer(&h.FollowRedirects, 0, 10)),
		optional("new_connection", r.boolean(&newConnection)),
		optional("proxy_protocol", r.proxyProtocol(&h.Proxy)),
	)
	h.KeepAlive = !newConnection
	if tls != nil {
		h.TLS = *tls
		if h.URL != "" && !isHTTPS(h.URL) && h.FollowRedirects == 0 {
			r.errorf(n.get("tls"), "requires a URL with https://")
		}
	}
	if h.Body != "" {
		r.warnUnreadableBody(n.get("body"), h)
	}
	return h
}

// warnUnreadableBody warns of a request whose response has no text for the pattern at n.
func (r *settingsReader) warnUnreadableBody(n *yamlNode, h *probe.HTTP) {
	if h.Method == "HEAD" {
		r.warnf(n, "can't match, because the response to HEAD has no body: use the method GET")
	}
	for name, value := range h.Headers {
		if strings.EqualFold(name, "Accept-Encoding") && value != "identity" {
			r.warnf(n, "can't match a compressed response: remove the header %s", name)
		}
	}
}

func (r *settingsReader) proxyProtocol(dst *probe.ProxyProtocol) decodeFunc {
	type version = choice[probe.ProxyProtocol]
	return r.oneOf(dst, version{"off", 0}, version{"v1", probe.ProxyV1}, version{"v2", probe.ProxyV2})
}

func (r *settingsReader) headers(n *yamlNode) map[string]string {
	headers := make(map[string]string)
	if n.kind != mapping {
		r.expected(n, "a mapping of header names and values")
		return nil
	}
	n.sampleEntries()
	token := regexp.MustCompile("^[!#$%&'*+.^_`|~0-9A-Za-z-]+$")
	for _, f := range n.fields {
		if !token.MatchString(f.key) {
			r.errorf(f.value, "%q is not a header name", abbreviate(f.key))
			continue
		}
		if strings.EqualFold(f.key, "Host") {
			r.errorf(f.value, "use the key host of the check instead")
			continue
		}
		var value string
		r.text(&value)(f.value)
		if strings.ContainsAny(value, "\r\n") {
			r.errorf(f.value, "contains a line break")
			continue
		}
		headers[f.key] = value
	}
	return headers
}

// statuses reads 200, 200-299 or a list of these.
func (r *settingsReader) statuses(dst *probe.Statuses) decodeFunc {
	return func(n *yamlNode) {
		r.eachItem(n, "HTTP statuses such as 200 or 200-299", true, func(v *yamlNode) {
			v.accepts(nameForm)
			if v.kind != scalar {
				r.expected(v, "an HTTP status such as 200 or 200-299")
				return
			}
			set, err := probe.ParseStatuses(v.text)
			if err != nil {
				r.errorf(v, "%v: expected a status such as 200, or a range such as 200-299", err)
				return
			}
			*dst = append(*dst, set...)
		})
	}
}

// tls keeps file names as written. The IDs of targets include them, and must be equal on nodes that
// have the same configuration in different directories.
func (r *settingsReader) tls(n *yamlNode) *probe.TLS {
	t := &probe.TLS{Dir: r.dir}
	r.object(n, "check.tls",
		optional("server_name", r.text(&t.ServerName)),
		optional("ca_file", r.text(&t.CAFile)),
		optional("cert_file", r.text(&t.CertFile)),
		optional("key_file", r.text(&t.KeyFile)),
		optional("skip_verify", r.boolean(&t.SkipVerify)),
	)
	r.requireBoth(n, "cert_file", "key_file")
	r.reject(n, "ca_file", t.SkipVerify, "has no effect with skip_verify: true")
	return t
}

// requireBoth reports an error if n has only one of two keys.
func (r *settingsReader) requireBoth(n *yamlNode, a, b string) {
	r.reject(n, a, !n.has(b), "requires %s", b)
	r.reject(n, b, !n.has(a), "requires %s", a)
}

func (r *settingsReader) tcp(n *yamlNode) *probe.TCP {
	t := new(probe.TCP)
	r.object(n, "check.tcp",
		required("port", r.integer(&t.Port, 1, 65535)),
		optional("tls", func(v *yamlNode) { t.TLS = r.tls(v) }),
		optional("send", r.text(&t.Send)),
		optional("expect", r.regexp(&t.Expect)),
		optional("proxy_protocol", r.proxyProtocol(&t.Proxy)),
	)
	return t
}

func (r *settingsReader) icmp(n *yamlNode) *probe.ICMP {
	i := new(probe.ICMP)
	r.object(n, "check.icmp",
		optional("size", r.integer(&i.Size, 24, 1400)),
	)
	return i
}

func (r *settingsReader) dnsCheck(n *yamlNode) *probe.DNS {
	c := new(probe.DNS)
	r.object(n, "check.dns",
		required("name", r.domain(&c.Name)),
		optional("type", r.dnsWord(&c.Type, "record type", dns.StringToType)),
		optional("port", r.integer(&c.Port, 1, 65535)),
		optional("tcp", r.boolean(&c.TCP)),
		optional("rcode", r.dnsWord(&c.Rcode, "rcode", dns.StringToRcode)),
		optional("answer", func(v *yamlNode) {
			r.eachItem(v, "record data as in a zone file", true, r.withText(func(_ *yamlNode, text string) { c.Answer = append(c.Answer, text) }))
		}),
	)
	return c
}

// dnsWord reads a name from a table of the DNS protocol, such as a record type. Upper and lower
// case are equal. object names the table in errors.
func (r *settingsReader) dnsWord[T any](dst *string, object string, table map[string]T) decodeFunc {
	return r.withText(func(n *yamlNode, text string) {
		word, hint := strings.ToUpper(text), ""
		if _, known := table[word]; known {
			*dst = word
			return
		}
		if w := words.Suggest(word, slices.Sorted(maps.Keys(table))); w != "" {
			hint = ": did you mean " + w + "?"
		}
		r.errorf(n, "unknown %s %s%s", object, n.describe(), hint)
	})
}

func (r *settingsReader) exec(n *yamlNode) *probe.Exec {
	e := new(probe.Exec)
	r.object(n, "check.exec", required("argv", func(v *yamlNode) { e.Argv = r.argv(v) }))
	return e
}
