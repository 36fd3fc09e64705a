package config

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/scloudstack/pharos/internal/alert"
	"github.com/scloudstack/pharos/internal/bounded"
	"github.com/scloudstack/pharos/policy"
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
		optional("heartbeat", r.receiverURL(&a.Heartbeat)),
		optional("heartbeat_every", r.duration(&a.HeartbeatEvery, time.Second, time.Hour)),
	)
	r.reject(n, "heartbeat_every", !n.has("heartbeat"), "requires heartbeat")
}

// receiverURL reads a URL, or the file that contains it. Such URLs often have a token, which does not
// belong into a configuration that many people can read.
func (r *settingsReader) receiverURL(dst *string) decodeFunc {
	return func(n *yamlNode) {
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
			r.s.missingURLs = append(r.s.missingURLs, urlFile{f.path, f.at.path()})
		}
	}
}

// urlFile is a file with the URL of a receiver.
type urlFile struct {
	path string
	key  string // alarms.webhook.url_file or alarms.heartbeat.url_file
}

// readURL reads the URL in a file. The error does not have the text of the file, which is a secret.
func readURL(path string, dst *string) error {
	text, err := bounded.ReadSecret(path, maxSecretFile)
	if err != nil {
		return err
	}
	if !parseReceiverURL(strings.TrimSpace(string(text)), dst) {
		return fmt.Errorf("%s: expected one line with a URL, such as https://chat.example/hook", path)
	}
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
	for _, f := range s.missingURLs {
		dst := &receivers.Webhook
		if f.key != "alarms.webhook.url_file" {
			dst = &receivers.Heartbeat
		}
		if err := readURL(f.path, dst); err != nil {
			missing = errors.Join(missing, policy.Problems{s.FileProblem(f.key, err)})
		}
	}
	return receivers, missing
}
