package dblog

import (
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/database"
)

const (
	drillAccount     = "pharos_drill"
	drillCertificate = "pharos-drill.pem" // with its key
)

// Serve opens the result of Replay for applications, and runs its server at IP:port until ctx ends. It calls ready when
// clients can connect. It is only for a sandbox: the server has a network, and PostgreSQL asks for no passwords.
func Serve(ctx context.Context, engine database.Engine, dir, address string, ready func()) error {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return err
	}
	return withStaged(engine, dir, func(server preparer, d *staged) error {
		if err := d.acquire(server); err != nil {
			return err
		}
		if !d.Applied {
			return fmt.Errorf("the log in %s is not applied", dir)
		}
		d.Port, d.Password = port, newPassword()
		certificate, err := selfSigned()
		if err = cmp.Or(err, d.saveNote(), d.put(drillCertificate, certificate)); err != nil {
			return err
		}
		p, err := server.listen(ctx, d, host, port)
		if err != nil {
			return err
		}
		if answers(ctx, server, d, p) {
			ready()
		}
		if err := p.wait(); ctx.Err() == nil {
			return cmp.Or(err, errors.New("the server has ended"))
		}
		return nil
	})
}

// answers waits until a server answers a query, and reports false if it ends before.
func answers(ctx context.Context, server preparer, d *staged, p *process) bool {
	for name, text := server.applications(); ; {
		if _, err := server.ask(ctx, d, name, text); err == nil {
			return true
		}
		select {
		case <-p.ended:
			return false
		case <-time.After(interval / 20):
		}
	}
}

// newPassword returns a password that also passes the plugin simple_password_check of MariaDB.
func newPassword() string { return rand.Text() + "a-1" }

// selfSigned returns a certificate and its key, for clients that require TLS.
func selfSigned() (string, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return "", err
	}
	now := time.Now()
	template := &x509.Certificate{Subject: pkix.Name{CommonName: "pharos drill"}, NotBefore: now.Add(-time.Hour), NotAfter: now.AddDate(1, 0, 0)}
	certificate, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	secret, err2 := x509.MarshalPKCS8PrivateKey(key)
	encode := func(kind string, der []byte) string {
		return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
	}
	return encode("CERTIFICATE", certificate) + encode("PRIVATE KEY", secret), errors.Join(err, err2)
}

// Query returns the first column of a query as text, from the server that Serve runs in a directory. True is "t" in PostgreSQL,
// and "1" in MariaDB. The query runs in the database that it names by a leading "USE NAME;", else in that with the name
// given here, else in the only database of applications, and else in that of the system.
func Query(ctx context.Context, engine database.Engine, dir, name, text string) (column []string, err error) {
	err = withStaged(engine, dir, func(server preparer, d *staged) error {
		system, list := server.applications()
		names, err := server.ask(ctx, d, system, list)
		if err != nil {
			return err
		}
		name, text := chooseDatabase(names, system, name, text)
		if column, err = server.ask(ctx, d, name, text); err == nil {
			return nil
		}
		if name == system && len(names) > 1 {
			err = fmt.Errorf(`%w: the server has several databases: begin the query with "USE NAME;"`, err)
		}
		return fmt.Errorf("in the database %s: %w", name, err)
	})
	return column, err
}

var useStatement = regexp.MustCompile(`(?is)^\s*USE\s+([^;]+?)\s*;\s*(.*)`)

// chooseDatabase returns the database for a query, and the query. It never tries several: a test database could answer
// for damaged data.
func chooseDatabase(applications []string, system, name, text string) (string, string) {
	switch use := useStatement.FindStringSubmatch(text); {
	case use != nil:
		return strings.Trim(use[1], "`\""), use[2]
	case slices.Contains(applications, name):
		return name, text
	case len(applications) == 1:
		return applications[0], text
	}
	return system, text
}
