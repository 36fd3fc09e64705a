package demo

import (
	"context"
	_ "embed"
	"encoding/json"
	"fmt"
	"html/template"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/scloudstack/pharos/policy/words"
)

const (
	shopName     = "www.shop.example."
	primaryName  = "db.shop.example."
	orderTimeout = 2 * time.Second
)

//go:embed shop.html
var pageText string

var pageTemplate = template.Must(template.New("shop").Parse(pageText))

// page has the values of the shop's page.
type page struct {
	receipt
	Error  string
	Total  string
	Latest []struct{ Time, Item, Shop string }
}

// receipt confirms an order, and names the sites that have stored its photo and its row.
type receipt struct{ Shop, Database string }

// shop is the application at a site. It finds the primary of its database by DNS, and keeps uploads
// in the store of its own site.
type shop struct {
	site
	db      *database
	uploads string
	names   *resolver

	mu   sync.Mutex // protects the fields below, and serializes the use of conn
	conn *pgconn.PgConn
	at   site // of the server of conn
}

func uploadsDir(demo, site string) string { return filepath.Join(demo, "stores", site, "uploads") }
func photoName(order int64) string        { return fmt.Sprintf("%d.txt", order) }

func (s *shop) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), orderTimeout)
	defer cancel()
	s.mu.Lock()
	defer s.mu.Unlock()
	serve := s.servePage
	if r.Method == http.MethodPost {
		serve = s.serveOrder
	}
	err := s.connect(ctx)
	if err == nil {
		err = serve(ctx, w, r)
	}
	if err != nil {
		s.disconnect()
		http.Error(w, fmt.Sprintf("the shop at %s can't use its database: %v", s.name, err), http.StatusServiceUnavailable)
	}
}

// connect connects to the primary. It leaves a primary in another metro alone, because the uploads
// have moved with it.
func (s *shop) connect(ctx context.Context) error {
	address, err := s.names.resolve(ctx)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(sites, func(x site) bool { return x.database == address && x.metro == s.metro })
	if i < 0 {
		return fmt.Errorf("%s is not in this metro", address)
	}
	if s.conn == nil || s.at != sites[i] {
		s.disconnect()
		s.at = sites[i]
		s.conn, err = pgconn.Connect(ctx, s.db.dsn(address, "shop", "shop")+" options='"+siteOption(s.name)+"'")
	}
	return err
}

func (s *shop) disconnect() {
	if s.conn != nil {
		_ = s.conn.Conn().Close()
		s.conn = nil
	}
}

// serveOrder stores the photo inside the transaction of the row, so that a database that accepts no
// writes also stops the uploads.
func (s *shop) serveOrder(ctx context.Context, w http.ResponseWriter, r *http.Request) error {
	id, err := strconv.ParseInt(r.FormValue("id"), 10, 64)
	if err != nil {
		http.Error(w, "expected the number of the order in id", http.StatusBadRequest)
		return nil
	}
	if err := s.conn.Exec(ctx, "BEGIN").Close(); err != nil {
		return err
	}
	values := [][]byte{strconv.AppendInt(nil, id, 10), []byte(r.FormValue("item")), []byte(s.name)}
	if err := s.conn.ExecParams(ctx, "INSERT INTO orders VALUES ($1, $2, $3)", values, nil, nil, nil).Read().Err; err != nil {
		return err
	}
	if photo := r.FormValue("photo"); photo != "" {
		if err := os.WriteFile(filepath.Join(s.uploads, photoName(id)), []byte(photo), 0o640); err != nil {
			return err
		}
	}
	if err := s.conn.Exec(ctx, "COMMIT").Close(); err != nil {
		return err
	}
	return json.NewEncoder(w).Encode(receipt{s.name, s.at.name})
}

func (s *shop) servePage(ctx context.Context, w http.ResponseWriter, _ *http.Request) error {
	results, err := s.conn.Exec(ctx, "SELECT count(*) FROM orders; SELECT id, item, shop FROM orders ORDER BY id DESC LIMIT 8").ReadAll()
	if err != nil {
		return err
	}
	p := page{receipt: receipt{s.name, s.at.name}, Total: words.Thousands(number(results[0].Rows[0][0]))}
	for _, row := range results[1].Rows {
		p.Latest = append(p.Latest, struct{ Time, Item, Shop string }{time.UnixMicro(number(row[0])).Format(time.TimeOnly), string(row[1]), string(row[2])})
	}
	return pageTemplate.Execute(w, p)
}

// number reads a column of the type bigint.
func number(text []byte) int64 {
	n, _ := strconv.ParseInt(string(text), 10, 64)
	return n
}
