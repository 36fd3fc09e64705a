package probe

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"net/netip"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// Defaults for settings that are zero.
const (
	DefaultInterval = time.Second
	DefaultTimeout  = 500 * time.Millisecond
	DefaultAttempts = 3
)

// Target is a health check of an address.
type Target struct {
	ID      policy.TargetID // names the target in observations: Hash of its settings
	Label   string          // for people and logs: "http 10.1.8.10"; no part of the identity
	Address netip.Addr
	// Host is a name whose addresses are checked, instead of Address. A Prober takes only the results of At.
	Host  string
	Check Check
	Names Names `json:",omitzero"` // only for redirects; no part of the identity

	Interval time.Duration // time between the starts of two checks; 0: DefaultInterval
	Timeout  time.Duration // of a check, all its attempts included; 0: DefaultTimeout
	Jitter   time.Duration // each check starts up to this much after its due time, at random
	Attempts int           // limit for each check; 0: DefaultAttempts. Exec makes a single attempt
}

// At returns the check of an address of the target's host.
func (t Target) At(a netip.Addr) Target {
	t.ID, t.Label = t.ID+"/"+policy.TargetID(a.String()), t.Label+" at "+a.String()
	t.Address, t.Host = a, ""
	return t
}

// IsOfHost reports whether an ID is that of a result of At.
func IsOfHost(id policy.TargetID) bool { return strings.Contains(string(id), "/") }

// configuredID returns the ID that a target had before At.
func configuredID(id policy.TargetID) policy.TargetID {
	before, _, _ := strings.Cut(string(id), "/")
	return policy.TargetID(before)
}

// StandIn is an address for a host where there is no DNS (RFC 5737).
var StandIn = netip.AddrFrom4([4]byte{192, 0, 2, 254})

// Check is the request and the condition for success. Exactly one field is set.
type Check struct {
	HTTP *HTTP `json:"http,omitempty"`
	TCP  *TCP  `json:"tcp,omitempty"`
	ICMP *ICMP `json:"icmp,omitempty"`
	DNS  *DNS  `json:"dns,omitempty"`
	Exec *Exec `json:"exec,omitempty"`
}

// HTTP asks for a page over HTTP/1.1 or HTTPS. The connection always goes to
// the target's address.
type HTTP struct {
	Method string `json:"method,omitempty"` // empty: GET
	// URL is a template: {address} stands for the target's address, in brackets
	// where it is IPv6. Any other host in it is only a name: it becomes Host and
	// SNI, and is not resolved.
	URL     string            `json:"url"`
	Host    string            `json:"host,omitempty"` // the Host header, and SNI unless TLS.ServerName is set; empty: from the URL
	Headers map[string]string `json:"headers,omitempty"`
	TLS     TLS               `json:"tls,omitzero"`     // of an https URL
	Expect  Statuses          `json:"expect,omitempty"` // empty: 200-299
	Body    string            `json:"body,omitempty"`   // regular expression that the first 64 KiB of the body must match
	// FollowRedirects is how many redirects are followed. 0: a redirect is judged
	// by Expect like any other answer.
	FollowRedirects int `json:"follow_redirects,omitempty"`
	// KeepAlive reuses a connection for many checks. It costs less, but hides for
	// up to a minute that the target accepts no new connections.
	KeepAlive bool          `json:"keep_alive,omitempty"`
	Proxy     ProxyProtocol `json:"proxy_protocol,omitzero"`
}

// TCP opens a connection. It succeeds when the connection (and the TLS
// handshake, and the expected answer) is there.
type TCP struct {
	Port   uint16 `json:"port"`
	TLS    *TLS   `json:"tls,omitempty"`    // nil: plain
	Send   string `json:"send,omitempty"`   // sent once connected
	Expect string `json:"expect,omitempty"` // regular expression that the first 64 KiB received must match; empty: nothing is awaited

	Proxy ProxyProtocol `json:"proxy_protocol,omitzero"`
}

// TLS is how the other side proves itself, and how the probe does.
type TLS struct {
	Dir        string `json:"-"`                     // where relative file names start; no part of Target.Hash, because nodes may differ in it
	ServerName string `json:"server_name,omitempty"` // SNI, and the name that the certificate is checked for; empty: the host asked for, else the address
	CAFile     string `json:"ca_file,omitempty"`     // PEM; empty: the system's
	CertFile   string `json:"cert_file,omitempty"`   // client certificate, PEM, with KeyFile
	KeyFile    string `json:"key_file,omitempty"`
	SkipVerify bool   `json:"skip_verify,omitempty"` // accepts any certificate, and RSA key exchange
}

// ICMP sends an echo request. It uses a raw socket (CAP_NET_RAW) or, without
// that right, a ping socket (net.ipv4.ping_group_range).
type ICMP struct {
	Size int `json:"size,omitempty"` // octets of payload, 24 to 1400; 0: 32
}

// DNS asks the target a question.
type DNS struct {
	Port   uint16   `json:"port,omitempty"` // 0: 53
	Name   string   `json:"name"`           // "shop.example."; completed with the final dot
	Type   string   `json:"type,omitempty"` // empty: SOA
	TCP    bool     `json:"tcp,omitempty"`
	Rcode  string   `json:"rcode,omitempty"`  // empty: NOERROR
	Answer []string `json:"answer,omitempty"` // rdata, as in a zone file, each of which must be in the answer
}

// Exec runs a program. Exit status 0 is success. Its environment holds PATH
// and PHAROS_ADDRESS only; at the timeout it is killed with its descendants.
type Exec struct {
	Argv []string `json:"argv"` // no shell; {address} in an argument stands for the address
}

// Kind returns "http", "tcp", "icmp", "dns" or "exec"; an HTTP check is "http"
// with TLS or without. Empty where nothing is set.
func (c Check) Kind() string {
	switch {
	case c.HTTP != nil:
		return "http"
	case c.TCP != nil:
		return "tcp"
	case c.ICMP != nil:
		return "icmp"
	case c.DNS != nil:
		return "dns"
	case c.Exec != nil:
		return "exec"
	}
	return ""
}

// Port returns the TCP port that the check of a target connects to, or 0 if it uses none.
func (t Target) Port() uint16 {
	switch {
	case t.Check.TCP != nil:
		return t.Check.TCP.Port
	case t.Check.HTTP != nil:
		if u, err := t.Check.HTTP.target(t.Address); err == nil {
			return port(u)
		}
	}
	return 0
}

// dear says whether a check costs a TLS handshake, sometimes at least, or a process.
func (c Check) dear() bool {
	https := c.HTTP != nil && strings.HasPrefix(c.HTTP.URL, "https:")
	tcpWithTLS := c.TCP != nil && c.TCP.TLS != nil
	return c.Exec != nil || tcpWithTLS || https
}

// Hash returns a name for the target that is the same wherever its settings
// are the same: address, check and times, and the thresholds that its results
// are counted with. ID and Label are no part of it.
func (t Target) Hash(fall, rise int) policy.TargetID {
	t = t.withDefaults()
	settings, err := json.Marshal(struct {
		Address                   netip.Addr
		Check                     Check
		Interval, Timeout, Jitter time.Duration
		Attempts, Fall, Rise      int
		Host                      string `json:",omitzero"`
	}{t.Address, t.Check, t.Interval, t.Timeout, t.Jitter, t.Attempts, fall, rise, t.Host})
	if err != nil {
		panic(err) // plain structs of strings and numbers
	}
	sum := sha256.Sum256(settings)
	return policy.TargetID(hex.EncodeToString(sum[:12]))
}

func (t Target) withDefaults() Target {
	if t.Interval <= 0 {
		t.Interval = DefaultInterval
	}
	if t.Timeout <= 0 {
		t.Timeout = DefaultTimeout
	}
	if t.Attempts <= 0 {
		t.Attempts = DefaultAttempts
	}
	if t.Check.Exec != nil {
		t.Attempts = 1
	}
	t.Address = t.Address.Unmap()
	return t
}
