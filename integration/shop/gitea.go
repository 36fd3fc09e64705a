package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"image/png"
	"mime/multipart"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/scloudstack/pharos/integration/lab/lab"
	"github.com/scloudstack/pharos/integration/testkit"
)

// unpackGitea installs the program and prepares its user.
func (d *deployment) unpackGitea(m *lab.Machine) error {
	which := exec.Command(testkit.Path(d.t, "integration/peers/gitea"), "--which")
	which.Stderr = os.Stderr
	program, err := which.Output()
	if err != nil {
		return fmt.Errorf("find Gitea: %w", err)
	}
	script := "install " + strings.TrimSpace(string(program)) + " /usr/local/bin/\n"
	script += "mount -t tmpfs -o mode=755 home /home\n" // the machines of the lab would share it
	if d.restores {                                     // a node stops and starts Gitea
		script += "mount --bind /usr/local/bin/systemctl /usr/bin/systemctl; systemctl delegate gitea\n"
	}
	_, err = run(m, script+d.script(nil, "gitea host"))
	return err
}

var attachmentFile = regexp.MustCompile(`^attachments/./\w/[-\w]+$`)

// orderInAttachment returns the order whose picture is in a file. The names of Gitea's attachments are random.
func orderInAttachment(dir, path string) (order int, found bool) {
	if !attachmentFile.MatchString(path) {
		return 0, false
	}
	content, _ := os.ReadFile(dir + "/" + path) // it may have vanished, and then is no picture
	pixel, err := png.Decode(bytes.NewReader(content))
	if err != nil {
		return 0, false
	}
	red, green, _, _ := pixel.At(0, 0).RGBA()
	return int(red&0xff00 | green>>8), true
}

// gitea uses the REST API. An order is an issue with an attachment, and exists only when it has both.
type gitea struct {
	mu    sync.Mutex
	token string // "" until an order has got one
}

const (
	giteaAPI        = "/api/v1"
	giteaRepository = giteaAPI + "/repos/" + administrator + "/shop"
	giteaPageSize   = 50 // the largest that it allows
)

func (*gitea) post(v visit, path string, fields map[string]string, result any) error {
	body, _ := json.Marshal(fields) // strings have no errors
	return v.call(request{http.MethodPost, path, "application/json", body}, result)
}

// accessToken returns the token of the customer. Gitea would hash a password for each request, which takes 0.2 s of a core.
func (g *gitea) accessToken(v visit, order int) (string, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.token != "" {
		return g.token, nil
	}
	var created struct{ Sha1 string }
	body := fmt.Appendf(nil, `{"name": "order-%d", "scopes": ["all"]}`, order) // an order that failed may have taken its own name
	err := v.call(request{http.MethodPost, giteaAPI + "/users/" + administrator + "/tokens", "application/json", body}, &created)
	g.token = created.Sha1
	return g.token, err
}

func (g *gitea) order(v visit, id int) error {
	token, err := g.accessToken(v, id)
	if err != nil {
		return err
	}
	v.token = token
	var issue struct{ Number int }
	if err := g.post(v, giteaRepository+"/issues", map[string]string{"title": title(id)}, &issue); err != nil {
		return err
	}
	var body bytes.Buffer
	form := multipart.NewWriter(&body)
	part, _ := form.CreateFormFile("attachment", fileName(id)) // a buffer has no errors
	_, _ = part.Write(picture(id))
	_ = form.Close()
	path := fmt.Sprintf("%s/issues/%d/assets", giteaRepository, issue.Number)
	return v.call(request{http.MethodPost, path, form.FormDataContentType(), body.Bytes()}, new([]byte))
}

func (*gitea) list(v visit) (map[int]entry, error) {
	all := map[int]entry{}
	for page := 1; ; page++ {
		var issues []struct {
			Number json.Number
			Title  string
			Assets []struct {
				URL string `json:"browser_download_url"`
			}
		}
		err := v.call(request{path: fmt.Sprintf("%s/issues?limit=%d&page=%d", giteaRepository, giteaPageSize, page)}, &issues)
		for _, issue := range issues {
			if id, found := orderIn(issue.Title); found && len(issue.Assets) > 0 {
				all[id] = entry{picture: issue.Assets[0].URL, textID: string(issue.Number)}
			}
		}
		if len(issues) < giteaPageSize {
			return all, err
		}
	}
}

func (*gitea) remove(v visit, e entry) error {
	return v.call(request{method: http.MethodDelete, path: giteaRepository + "/issues/" + e.textID}, new([]byte))
}

// fork gives a new organization an empty repository and a fork. Git needs empty folders in both.
// It can be repeated after a failure, because it succeeds if the results exist.
func (g *gitea) fork(v visit, organization string) error {
	var answer []byte
	creating := errors.Join(
		g.post(v, giteaAPI+"/orgs", map[string]string{"username": organization}, &answer),
		g.post(v, giteaAPI+"/orgs/"+organization+"/repos", map[string]string{"name": "empty"}, &answer),
		g.post(v, giteaRepository+"/forks", map[string]string{"organization": organization}, &answer),
	)
	reading := errors.Join(
		v.call(request{path: giteaAPI + "/repos/" + organization + "/empty"}, &answer),
		v.call(request{path: giteaAPI + "/repos/" + organization + "/shop/raw/README.md"}, &answer),
	)
	if reading != nil {
		return fmt.Errorf("fork the repository for %s: %w", organization, errors.Join(creating, reading))
	}
	return nil
}

func (n *night) forkRepository(organization string) error {
	v, err := n.visit()
	if err != nil {
		return err
	}
	v.client.Timeout = time.Minute // Gitea gives a fork up when its client leaves
	return new(gitea).fork(v, organization)
}

// doctorProblem matches a line of 'gitea doctor' that reports a problem. Its exit code is 0 even then.
var doctorProblem = regexp.MustCompile(`(?m)^( - \[[WEC]\]|ERROR|FAIL)`)

// checkRepositories checks the repositories at each site that has them. It then forks one at the site that serves.
func (n *night) checkRepositories() error {
	sites := n.sites
	if n.restores {
		sites = sites[:1]
	}
	if err := n.forSites(sites, n.checkGitea); err != nil {
		return err
	}
	if err := n.forkRepository("morning"); err != nil {
		return err
	}
	last, _ := n.lastOrder()
	serving, err := n.site(last.File)
	if err != nil {
		return err
	}
	return n.checkGitea(serving)
}

// checkGitea runs 'gitea doctor' and 'git fsck' at a site.
func (n *night) checkGitea(s *site) error {
	report, err := run(s.edge, n.script(s, "gitea check"))
	if err == nil && doctorProblem.MatchString(report) {
		return fmt.Errorf("%s: gitea doctor has found problems:\n%s", s.name, report)
	}
	return err
}
