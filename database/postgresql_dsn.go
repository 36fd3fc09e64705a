package database

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/scloudstack/pharos/safeguard/bounded"
	"github.com/scloudstack/pharos/safeguard/safepath"
)

const maxDSNFile = 4 << 20 // bytes of a file that a DSN names

// dsnKeys are the settings of libpq that the driver supports too. It would send any other setting to
// the server, whose error would quote it.
var dsnKeys = []string{
	"host", "port", "dbname", "user", "password", "passfile", "connect_timeout", "application_name", "options", "client_encoding",
	"sslmode", "sslrootcert", "sslcert", "sslkey", "sslpassword", "sslcertmode", "sslsni", "sslnegotiation",
	"channel_binding", "require_auth", "krbsrvname", "target_session_attrs", "service", "min_protocol_version", "max_protocol_version",
}

var (
	errPostgreSQLDSN = errors.New("expected settings such as host=10.1.0.20 user=pharos password='…', or a URL such as postgresql://pharos:…@10.1.0.20/postgres")
	errPostgreSQLURL = errors.New("expected a URL such as postgresql://pharos:…@10.1.0.20/postgres, with %40 for @, %2F for / and %25 for % in the password")
)

// ParsePostgreSQL reads a DSN in either form of libpq. Its errors contain no password. It rejects the
// mistakes that move a password into another setting, which the errors of connections would show.
func ParsePostgreSQL(dsn string) (*pgconn.Config, error) {
	settings, err := dsnSettings(dsn)
	if err != nil {
		return nil, err
	}
	for i, s := range settings {
		if err := s.check(); err != nil {
			return nil, fmt.Errorf("setting %d: %w", i+1, err)
		}
	}
	config, err := parseSettings(settings)
	if err != nil {
		return nil, err
	}
	// A function of an application could otherwise hide that of the server (CVE-2018-1058).
	config.RuntimeParams["search_path"] = "pg_catalog"
	return config, nil
}

// parseSettings passes settings to the driver. The driver would follow any link in the path of a
// file, so it gets the names of open files instead.
func parseSettings(settings []setting) (*pgconn.Config, error) {
	for i, s := range settings {
		if !s.isFile() {
			continue
		}
		f, err := bounded.Open(s.value, os.O_RDONLY, 0)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", s.key, err)
		}
		defer f.Close()
		settings[i].value = safepath.Name(f)
	}
	config, err := pgconn.ParseConfig(formatConninfo(settings))
	if e, is := errors.AsType[*pgconn.ParseConfigError](err); is {
		e.ConnString = "" // the driver does not find every password in it
		return nil, errors.New(strings.TrimPrefix(e.Error(), "cannot parse ``: "))
	}
	return config, err
}

// isFile reports whether the value of a setting is the path of a file.
func (s setting) isFile() bool {
	switch s.key {
	case "sslrootcert":
		return s.value != "" && s.value != "system"
	case "sslcert", "sslkey", "passfile":
		return s.value != ""
	}
	return false
}

// dsnPostgreSQL returns a DSN for database postgres: the others reject connections while the primary changes.
func dsnPostgreSQL(address string, p Purpose, c Credentials) string {
	host, port, _ := net.SplitHostPort(address)
	a := c.Accounts[p]
	return c.Options + " " + formatConninfo([]setting{{"host", host}, {"port", port}, {"dbname", "postgres"}, {"user", a.User}, {"password", a.Password}})
}

// check returns an error that quotes nothing of an unknown setting, which may be a part of a password.
func (s setting) check() error {
	isOptions := s.key == "options" && strings.HasPrefix(s.value, "-")
	switch {
	case !slices.Contains(dsnKeys, s.key):
		return errors.New("unknown name, expected one such as host, port, dbname, user, password or sslmode; a password with spaces needs single quotes")
	case s.isSecret(), isOptions:
		return nil
	case strings.Contains(s.value, "="):
		return fmt.Errorf(`found "=" in the value of %s, expected a value and a space before the next setting`, s.key)
	case s.key == "sslkey", s.key == "passfile":
		_, err := bounded.ReadSecret(s.value, maxDSNFile) // the driver does not check the mode
		return err
	}
	return nil
}

func dsnSettings(dsn string) ([]setting, error) {
	for _, scheme := range []string{"postgresql://", "postgres://"} {
		if rest, is := strings.CutPrefix(dsn, scheme); is {
			return urlSettings(rest)
		}
	}
	settings, valid := parseConninfo(dsn)
	if !valid {
		return nil, errPostgreSQLDSN
	}
	return settings, nil
}

// urlSettings reads [user[:password]@][host[:port],…][/dbname][?key=value&…]. Package url does not
// accept all of these.
func urlSettings(text string) ([]setting, error) {
	var account string
	if i := strings.IndexAny(text, "@/"); i >= 0 && text[i] == '@' {
		account, text = text[:i], text[i+1:]
	}
	text, query, _ := strings.Cut(text, "?")
	if strings.Contains(text, "@") || strings.Contains(account, "?") && strings.Contains(account, "password=") {
		return nil, errPostgreSQLURL
	}
	user, password, _ := strings.Cut(account, ":")
	servers, name, _ := strings.Cut(text, "/")
	hosts, ports := splitServers(servers)
	all := []setting{{"user", user}, {"password", password}, {"host", hosts}, {"port", ports}, {"dbname", name}}
	all = slices.DeleteFunc(all, func(s setting) bool { return strings.Trim(s.value, ",") == "" && !s.isSecret() || s.value == "" })
	for parameter := range strings.FieldsFuncSeq(query, func(r rune) bool { return r == '&' }) {
		key, value, _ := strings.Cut(parameter, "=")
		all = append(all, setting{key, value})
	}
	for i, s := range all {
		var err error
		all[i].value, err = url.PathUnescape(s.value)
		if err != nil {
			return nil, errPostgreSQLURL
		}
	}
	return all, nil
}

// splitServers returns the hosts and the ports of host[:port],… as two lists.
func splitServers(servers string) (hosts, ports string) {
	for server := range strings.SplitSeq(servers, ",") {
		host, port, err := net.SplitHostPort(server)
		if err != nil {
			host = strings.Trim(server, "[]")
		}
		hosts, ports = hosts+","+host, ports+","+port
	}
	return hosts[1:], ports[1:]
}
