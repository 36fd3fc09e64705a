package alert

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"

	"github.com/scloudstack/pharos/policy/words"
)

// maxExcerpt limits the part of a response in an error, in bytes.
const maxExcerpt = 200

// webhook sends each event as JSON in a POST request.
type webhook struct {
	url    string
	client *http.Client
}

func newWebhook(url string) *webhook { return &webhook{url: url, client: newClient()} }

// newClient returns a client that follows no redirects: they would turn a POST into a GET, which
// looks like a success.
func newClient() *http.Client {
	return &http.Client{
		Transport:     &http.Transport{Proxy: http.ProxyFromEnvironment, ForceAttemptHTTP2: true},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

func (h *webhook) Close() { h.client.CloseIdleConnections() }

func (h *webhook) send(ctx context.Context, e Event) error { return h.post(ctx, e) }

func (h *webhook) post(ctx context.Context, body any) error {
	content, err := json.Marshal(body)
	if err != nil {
		return permanentError{err}
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, h.url, bytes.NewReader(content))
	if err != nil {
		return permanentError{err}
	}
	req.Header.Set("Content-Type", "application/json")
	return doRequest(h.client, req)
}

// doRequest sends a request. Any status other than success is an error. Errors contain only the host
// of the URL, because the rest may be a secret.
func doRequest(client *http.Client, req *http.Request) error {
	req.Header.Set("User-Agent", "pharos")
	resp, err := client.Do(req)
	if err != nil {
		if u, ok := errors.AsType[*url.Error](err); ok {
			err = u.Err
		}
		if repeatsURL(err.Error(), req.URL) { // such as the error of an invalid redirect
			err = errors.New("the request failed, and its error repeats the URL")
		}
		return fmt.Errorf("%s: %w", req.URL.Host, err)
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(io.LimitReader(resp.Body, maxExcerpt)) // reading it all allows the connection to be reused
	line := strings.Join(strings.Fields(strings.ToValidUTF8(string(text), "?")), " ")
	if repeatsURL(line, req.URL) { // such as "Cannot POST /hook/TOKEN"
		line = ""
	}
	err = fmt.Errorf("%s answered %d %s%s", req.URL.Host, resp.StatusCode, http.StatusText(resp.StatusCode), words.Prefix(": ", line))
	switch code := resp.StatusCode; {
	case code/100 == 2:
		return nil
	case code/100 == 5, code == http.StatusRequestTimeout, code == http.StatusTooManyRequests:
		return err
	default:
		return permanentError{err}
	}
}

// repeatsURL reports whether a text has a part of the path or the query of a URL. It compares
// sections, because the text may be cut off or encoded differently.
func repeatsURL(text string, u *url.URL) bool {
	const section = 6 // bytes
	secret := u.RequestURI()
	for i := 0; i+section <= len(secret); i++ {
		if strings.Contains(text, secret[i:i+section]) {
			return true
		}
	}
	return false
}
