package config

import (
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/internal/alert"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/bounded"
)

const (
	defaultHeartbeat = 30 * time.Second
	maxSecretFile    = 16 << 10 // bytes
)

func (r *settingsReader) alarms(n *yamlNode) {
	a := &r.s.Alarms
	r.object(n, "alarms",
		optional("webhook", r.receiverURL(&a.Webhook)),
		optional("exec", func(v *yamlNode) { a.Exec = r.argv(v) }),
		optional("syslog", r.syslog(&a.Syslog)),
		optional("receivers", func(v *yamlNode) { r.receivers(v, n) }),
		optional("heartbeat", r.receiverURL(&a.Heartbeat)),
		optional("heartbeat_every", r.duration(&a.HeartbeatEvery, time.Second, time.Hour)),
	)
	r.reject(n, "heartbeat_every", !n.has("heartbeat"), "requires heartbeat")
}

// receivers reads the receivers with names. section is the section alarms.
func (r *settingsReader) receivers(n, section *yamlNode) {
	if n.kind != mapping { // the value is not shown, because it may be a URL
		r.errorf(n, "expected a mapping of receiver names")
		return
	}
	list := make([]alert.Receiver, 0, len(n.fields)) // never reallocated: urlFiles point into it
	r.eachNamed(n, "receiver", func(name string, v *yamlNode) {
		if slices.Contains([]string{"webhook", "exec", "syslog"}, name) && section.has(name) {
			r.errorf(v, "alarms.%s has this name already: choose another name", name)
		}
		list = append(list, alert.Receiver{Name: name})
		r.receiver(v, &list[len(list)-1])
	})
	r.s.Alarms.Receivers = list
}

func (r *settingsReader) receiver(n *yamlNode, to *alert.Receiver) {
	if n.kind == mapping {
		r.object(n, "alarms.receivers.NAME",
			optional("webhook", r.receiverURL(&to.Address)),
			optional("slack", r.chatURL(&to.Address)),
			optional("alertmanager", r.receiverURL(&to.Address)),
			optional("exec", func(v *yamlNode) { to.Argv = r.argv(v) }),
			optional("syslog", r.syslog(&to.Address)),
			optional("min_severity", r.oneOf(&to.MinSeverity, values(policy.OK, policy.Warning, policy.Critical)...)),
		)
	}
	kinds := slices.DeleteFunc(alert.Kinds(), func(k alert.Kind) bool { return !n.has(string(k)) })
	if len(kinds) != 1 {
		r.errorf(n, "expected a mapping with exactly one of the keys %s", words.Or(alert.Kinds()))
		return
	}
	to.Kind = kinds[0]
}

// chatURL reads the file with the URL of a chat. Exposed nodes have the configuration too.
func (r *settingsReader) chatURL(dst *string) decodeFunc {
	return func(n *yamlNode) {
		if n.kind != mapping {
			r.errorf(n, "expected {url_file: FILE}: the URL of a chat is a secret")
			return
		}
		r.receiverURL(dst)(n)
	}
}

// receiverURL reads a URL, or the file that contains it. Such URLs often have a token, which does not
// belong into a configuration that many people can read.
func (r *settingsReader) receiverURL(dst *string) decodeFunc {
	return func(n *yamlNode) {
		n.accepts(form{Type: "string", Pattern: "://"})
		if n.kind != mapping {
			if !parseReceiverURL(n.text, dst) {
				r.errorf(n, "expected a URL such as https://chat.example/hook, without a user name, or {url_file: FILE}")
			}
			return
		}
		var path string
		r.object(n, "alarms.URL", required("url_file", r.file(&path)))
		if path != "" {
			r.urlFiles = append(r.urlFiles, urlSource{path, n.get("url_file"), dst})
		}
	}
}

// urlSource is a key url_file.
type urlSource struct {
	path string
	at   *yamlNode
	dst  *string
}

func (r *settingsReader) readURLFiles() {
	for _, f := range r.urlFiles {
		if err := readURL(f.path, f.dst); err != nil {
			r.unusableFile(f.at, err.Error(), "nothing is sent there until it can be used")
			r.s.missingURLs = append(r.s.missingURLs, urlFile{f.path, f.at.path(), f.dst})
		}
	}
}

// urlFile is a file with the URL of a receiver.
type urlFile struct {
	path string
	key  string  // such as alarms.webhook.url_file
	dst  *string // in the settings, which must not change any more
}

var userInfo = regexp.MustCompile(`^(\w+://)[^/?#]*@`)

// readURL reads the URL in a file. The error does not have the text of the file, which is a secret.
func readURL(path string, dst *string) error {
	text, err := bounded.ReadSecret(path, maxSecretFile)
	if err != nil {
		return err
	}
	// Only a file may have a user and a password, which the HTTP client sends as basic authentication.
	line := strings.TrimSpace(string(text))
	if _, err := url.Parse(line); err != nil || !parseReceiverURL(userInfo.ReplaceAllString(line, "$1"), new(string)) {
		return fmt.Errorf("%s: expected one line with a URL, such as https://chat.example/hook", path)
	}
	*dst = line
	return nil
}

// parseReceiverURL reports whether a text is a URL. It returns no error, which would quote the token in the path.
func parseReceiverURL(text string, dst *string) bool {
	r := settingsReader{decoder: &decoder{}}
	r.urlWithoutTemplate(dst)(&yamlNode{kind: scalar, text: text})
	return len(r.errors) == 0
}

// Receivers returns the receivers of alarms. It reads the files again that could not be used when the configuration was
// loaded, and returns an error for each that still can't.
func (s *Settings) Receivers() (receivers alert.Config, missing error) {
	receivers = s.Alarms
	receivers.Receivers = slices.Clone(receivers.Receivers)
	for _, f := range s.missingURLs {
		dst := &receivers.Webhook
		if f.key != "alarms.webhook.url_file" {
			dst = &receivers.Heartbeat
		}
		for i := range receivers.Receivers {
			if f.dst == &s.Alarms.Receivers[i].Address {
				dst = &receivers.Receivers[i].Address
			}
		}
		if err := readURL(f.path, dst); err != nil {
			missing = errors.Join(missing, policy.Problems{s.FileProblem(f.key, err)})
		}
	}
	return receivers, missing
}
