package alert

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/scloudstack/pharos/policy"
)

// Facilities and severities of RFC 5424, section 6.2.1.
const (
	FacilityDaemon   = 3
	FacilityLogAudit = 13

	SeverityError  = 3
	SeverityNotice = 5
	SeverityInfo   = 6
)

const (
	// maxMessage is the size that every receiver should accept (RFC 5424, section 6.1).
	maxMessage  = 2048
	localSyslog = "/dev/log"
	syslogWrite = time.Second // limit of a write to a full local socket
	appName     = "pharos"
)

// Message is a syslog message.
type Message struct {
	Facility int
	Severity int
	Time     time.Time
	ID       string // MSGID, the kind of message, such as alarm or audit
	Data     string // STRUCTURED-DATA, encoded; "" if there is none
	Text     string
}

// Syslog sends messages in the format of RFC 5424, over UDP or to the local socket. It connects
// when needed. It is safe for concurrent use.
type Syslog struct {
	network, address string
	head             string // HOSTNAME APP-NAME PROCID

	mu   sync.Mutex
	conn net.Conn // guarded by mu; nil if not connected
}

// NewSyslog returns a Syslog that sends to an address and UDP port, or to the local socket for
// "local". host is the name of the node.
func NewSyslog(where, host string) *Syslog {
	s := &Syslog{network: "udp", address: where}
	if where == "local" {
		s.network, s.address = "unixgram", localSyslog
	}
	s.head = headerField(host, 255) + " " + appName + " " + strconv.Itoa(os.Getpid())
	return s
}

// Close closes the connection. The next Write opens it again.
func (s *Syslog) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.drop()
}

func (s *Syslog) drop() {
	if s.conn != nil {
		_ = s.conn.Close()
		s.conn = nil
	}
}

// Write sends a message. UDP does not confirm delivery: an error may belong to the previous
// message, which is then lost.
func (s *Syslog) Write(ctx context.Context, m Message) error {
	packet := m.format(s.head)
	s.mu.Lock()
	defer s.mu.Unlock()
	fresh := s.conn == nil
	err := s.write(ctx, packet)
	if err != nil && !fresh { // a restarted receiver has a new socket
		err = s.write(ctx, packet)
	}
	if err != nil {
		return fmt.Errorf("syslog at %s: %w", s.address, err)
	}
	return nil
}

func (s *Syslog) write(ctx context.Context, packet []byte) error {
	if s.conn == nil {
		conn, err := (&net.Dialer{}).DialContext(ctx, s.network, s.address)
		if err != nil {
			return err
		}
		s.conn = conn
	}
	err := s.conn.SetWriteDeadline(time.Now().Add(syslogWrite))
	if err == nil {
		_, err = s.conn.Write(packet)
	}
	if err != nil {
		s.drop()
	}
	return err
}

// format encodes the message (RFC 5424, section 6). The text is UTF-8
// without a BOM, which many receivers would show. Line breaks are replaced, so that one message
// can't look like two.
func (m Message) format(head string) []byte {
	priority := m.Facility*8 + m.Severity
	timestamp := m.Time.UTC().Format("2006-01-02T15:04:05.000000Z")
	data := cmp.Or(policy.Printable(m.Data), "-")
	return truncate(fmt.Appendf(nil, "<%d>1 %s %s %s %s %s", priority, timestamp, head, headerField(m.ID, 32), data, policy.Printable(m.Text)))
}

// headerField returns a value of the header in visible ASCII, up to most bytes long, or "-" if it
// is empty.
func headerField(s string, most int) string {
	s = strings.Map(func(r rune) rune {
		if r <= ' ' || r > '~' {
			return '_'
		}
		return r
	}, s)
	return cmp.Or(s[:min(len(s), most)], "-")
}

// truncate shortens a packet to maxMessage at the end of a character and marks the end with "...".
func truncate(b []byte) []byte {
	const mark = "..."
	if len(b) <= maxMessage {
		return b
	}
	end := maxMessage - len(mark)
	for !utf8.RuneStart(b[end]) {
		end--
	}
	return append(b[:end], mark...)
}

// escapeParam encodes a value of structured data (RFC 5424, section 6.3.3).
var escapeParam = strings.NewReplacer(`"`, `\"`, `\`, `\\`, `]`, `\]`).Replace

// send implements receiver.
func (s *Syslog) send(ctx context.Context, e Event) error {
	m := Message{Facility: FacilityDaemon, Severity: SeverityError, Time: e.At, ID: "alarm", Text: e.Text()}
	m.Data = fmt.Sprintf(`[alarm@32473 code="%s" severity="%s" state="%s" cause="%s"]`,
		escapeParam(string(e.Code)), escapeParam(string(e.Severity)), e.State, escapeParam(e.Cause))
	if e.State == Cleared {
		m.Severity = SeverityNotice
	}
	return s.Write(ctx, m)
}
