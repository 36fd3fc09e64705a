package main

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"mime/multipart"
	"net/http"
	"net/netip"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"sync"
)

// customer uses the HTTP interface of an application. Its methods can be called at the same time.
type customer interface {
	// order uploads the picture of an order, and then stores a text that shows it.
	order(v visit, id int) error
	list(v visit) (map[int]entry, error)
	// remove deletes the text and the picture.
	remove(v visit, e entry) error
}

// entry is an order that an application shows.
type entry struct {
	picture         string // its URL or path
	textID, imageID string
}

// The account that examples/applications creates.
const (
	administrator = "Admin"
	password      = "change-me-too"
)

// visit is some requests to one address.
type visit struct {
	address netip.Addr
	client  *http.Client
	token   string // replaces the password of the administrator; "" if there is none
}

type request struct {
	method, path, contentType string
	body                      []byte
}

// statusError is an answer other than a success.
type statusError string

func (e statusError) Error() string { return string(e) }

// call sends a request. The answer is JSON, unless result is a *[]byte.
func (v visit) call(r request, result any) error {
	site := "http://" + strings.TrimSuffix(name, ".")
	out, err := http.NewRequest(r.method, site+strings.TrimPrefix(r.path, site), bytes.NewReader(r.body))
	if err != nil {
		return err
	}
	if r.contentType != "" {
		out.Header.Set("Content-Type", r.contentType)
	}
	if strings.Contains(r.path, ".json") || strings.HasPrefix(r.path, giteaAPI) { // Redmine and Gitea
		out.SetBasicAuth(administrator, cmp.Or(v.token, password))
	}
	in, err := v.client.Do(out)
	if err != nil {
		return fmt.Errorf("%s: %w", v.address, err)
	}
	defer func() { _ = in.Body.Close() }()
	body, err := io.ReadAll(in.Body)
	raw, isRaw := result.(*[]byte)
	switch {
	case err != nil:
		return err
	case in.StatusCode/100 == 2 && isRaw:
		*raw = body
	case in.StatusCode/100 != 2 || json.Unmarshal(body, result) != nil:
		return v.rejected(in.StatusCode, body)
	}
	return nil
}

var markup = regexp.MustCompile(`(?s)<style.*</style>|<[^>]*>`)

func (v visit) rejected(status int, body []byte) error {
	return statusError(fmt.Sprintf("%s: %d %.200s", v.address, status, strings.Join(strings.Fields(markup.ReplaceAllString(string(body), " ")), " ")))
}

func title(order int) string    { return fmt.Sprint("Order ", order) }
func fileName(order int) string { return fmt.Sprintf("Order-%d.png", order) }

// orderIn returns the number in a title.
func orderIn(title string) (order int, found bool) {
	order, err := strconv.Atoi(strings.TrimPrefix(title, "Order "))
	return order, err == nil
}

// mediawiki uses the Action API, in a session that the database stores.
type mediawiki struct {
	mu    sync.Mutex
	token string // "" without a session
}

type wikiAnswer struct {
	Error               struct{ Code, Info string }
	Login, Upload, Edit struct{ Result string }
	Query               struct {
		Tokens    struct{ Logintoken, Csrftoken string }
		Allimages []struct{ Name, URL string }
		Allpages  []struct{ Title string }
	}
}

// api sends pairs of names and values.
func (m *mediawiki) api(v visit, fields ...string) (a wikiAnswer, err error) {
	var body bytes.Buffer
	form := multipart.NewWriter(&body)
	for i := 0; i < len(fields); i += 2 {
		if fields[i] != "file" {
			_ = form.WriteField(fields[i], fields[i+1]) // a buffer has no errors
		} else if part, err := form.CreateFormFile("file", "file.png"); err == nil {
			_, _ = io.WriteString(part, fields[i+1])
		}
	}
	_ = form.Close()
	err = v.call(request{http.MethodPost, "/mediawiki/api.php?format=json&formatversion=2", form.FormDataContentType(), body.Bytes()}, &a)
	if result := cmp.Or(a.Error.Code, a.Login.Result, a.Upload.Result, a.Edit.Result, "Success"); err == nil && result != "Success" {
		err = v.rejected(http.StatusOK, []byte(result+" "+a.Error.Info))
	}
	return a, err
}

// session returns the token of the session, and logs in if there is none, or if the token has expired.
func (m *mediawiki) session(v visit, expired string) (string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.token != expired && m.token != "" {
		return m.token, nil
	}
	a, err := m.api(v, "action", "query", "meta", "tokens", "type", "login")
	if err == nil {
		_, err = m.api(v, "action", "login", "lgname", administrator, "lgpassword", password, "lgtoken", a.Query.Tokens.Logintoken)
	}
	if err == nil {
		a, err = m.api(v, "action", "query", "meta", "tokens")
	}
	m.token = a.Query.Tokens.Csrftoken
	return m.token, err
}

func (m *mediawiki) change(v visit, fields ...string) error {
	token, err := m.session(v, "")
	if err != nil {
		return err
	}
	a, err := m.api(v, append(fields, "token", token)...)
	if a.Error.Code == "badtoken" {
		_, _ = m.session(v, token) // for the next order
	}
	return err
}

func (m *mediawiki) order(v visit, id int) error {
	if err := m.change(v, "action", "upload", "filename", fileName(id), "file", string(picture(id))); err != nil {
		return err
	}
	return m.change(v, "action", "edit", "title", title(id), "text", "[[File:"+fileName(id)+"]]")
}

func (m *mediawiki) list(v visit) (map[int]entry, error) {
	a, err := m.api(v, "action", "query", "list", "allpages|allimages", "aplimit", "max", "ailimit", "max")
	pictures, all := map[string]string{}, map[int]entry{}
	for _, image := range a.Query.Allimages {
		pictures[image.Name] = image.URL
	}
	for _, page := range a.Query.Allpages {
		if id, found := orderIn(page.Title); found {
			all[id] = entry{pictures[fileName(id)], page.Title, "File:" + fileName(id)}
		}
	}
	return all, err
}

func (m *mediawiki) remove(v visit, e entry) error {
	if err := m.change(v, "action", "delete", "title", e.textID); err != nil {
		return err
	}
	return m.change(v, "action", "delete", "title", e.imageID)
}

// wordpress writes with XML-RPC, as its apps for phones do, and reads with the REST API.
type wordpress struct{}

func xmlString(text string) string { return "<string><![CDATA[" + text + "]]></string>" }

// xmlStruct takes pairs of names and values.
func xmlStruct(members ...string) (text string) {
	for i := 0; i < len(members); i += 2 {
		text += "<member><name>" + members[i] + "</name><value>" + members[i+1] + "</value></member>"
	}
	return "<struct>" + text + "</struct>"
}

func (wordpress) call(v visit, method, argument string) (answer []byte, err error) {
	body := "<?xml version=\"1.0\"?><methodCall><methodName>" + method + "</methodName><params>"
	for _, value := range []string{"<int>1</int>", xmlString(administrator), xmlString(password), argument} {
		body += "<param><value>" + value + "</value></param>"
	}
	err = v.call(request{http.MethodPost, "/xmlrpc.php", "text/xml", []byte(body + "</params></methodCall>")}, &answer)
	if err == nil && !bytes.Contains(answer, []byte("<params>")) {
		err = v.rejected(http.StatusOK, answer)
	}
	return answer, err
}

var (
	uploaded = regexp.MustCompile(`(?s)>attachment_id</name><value><string>(\d+)<.*>link</name><value><string>([^<]+)<`)
	shown    = regexp.MustCompile(`wp-image-(\d+)" src="([^"]+)"`)
)

func (w wordpress) order(v visit, id int) error {
	bits := "<base64>" + base64.StdEncoding.EncodeToString(picture(id)) + "</base64>"
	answer, err := w.call(v, "wp.uploadFile", xmlStruct("name", xmlString(fileName(id)), "type", xmlString("image/png"), "bits", bits))
	m := uploaded.FindSubmatch(answer)
	if err != nil || m == nil {
		return cmp.Or(err, v.rejected(http.StatusOK, answer))
	}
	text := fmt.Sprintf(`<img class="wp-image-%s" src="%s">`, m[1], m[2])
	_, err = w.call(v, "wp.newPost", xmlStruct("post_title", xmlString(title(id)), "post_status", xmlString("publish"), "post_content", xmlString(text)))
	return err
}

func (wordpress) list(v visit) (map[int]entry, error) {
	all := map[int]entry{}
	for offset := 0; ; offset += pageSize {
		var posts []struct {
			ID             json.Number
			Title, Content struct{ Rendered string }
		}
		err := v.call(request{path: fmt.Sprintf("/?rest_route=/wp/v2/posts&orderby=id&order=asc&per_page=%d&offset=%d", pageSize, offset)}, &posts)
		for _, p := range posts {
			if id, found := orderIn(p.Title.Rendered); found {
				m := append(shown.FindStringSubmatch(p.Content.Rendered), "", "", "")
				all[id] = entry{m[2], string(p.ID), m[1]}
			}
		}
		if len(posts) < pageSize {
			return all, err
		}
	}
}

const pageSize = 100

func (w wordpress) remove(v visit, e entry) error {
	_, err := w.call(v, "wp.deletePost", "<int>"+e.textID+"</int>")
	if err == nil {
		_, err = w.call(v, "wp.deletePost", "<int>"+e.imageID+"</int>")
	}
	return err
}

// redmine uses the REST API.
type redmine struct{}

func (redmine) order(v visit, id int) error {
	var a struct{ Upload struct{ Token string } }
	if err := v.call(request{http.MethodPost, "/uploads.json?filename=" + url.QueryEscape(fileName(id)), "application/octet-stream", picture(id)}, &a); err != nil {
		return err
	}
	issue := fmt.Appendf(nil, `{"issue": {"project_id": "shop", "subject": %q, "uploads": [{"token": %q}]}}`, title(id), a.Upload.Token)
	return v.call(request{http.MethodPost, "/issues.json", "application/json", issue}, &a)
}

func (redmine) list(v visit) (map[int]entry, error) {
	all := map[int]entry{}
	for offset := 0; ; offset += pageSize {
		var a struct {
			Issues []struct {
				ID          json.Number
				Subject     string
				Attachments []struct {
					URL string `json:"content_url"`
				}
			}
		}
		err := v.call(request{path: fmt.Sprintf("/issues.json?include=attachments&sort=id&limit=%d&offset=%d", pageSize, offset)}, &a)
		for _, issue := range a.Issues {
			e := entry{textID: string(issue.ID)}
			for _, file := range issue.Attachments {
				e.picture = file.URL
			}
			if id, found := orderIn(issue.Subject); found {
				all[id] = e
			}
		}
		if len(a.Issues) < pageSize {
			return all, err
		}
	}
}

func (redmine) remove(v visit, e entry) error {
	return v.call(request{method: http.MethodDelete, path: "/issues/" + e.textID + ".json"}, new([]byte))
}
