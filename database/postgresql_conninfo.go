package database

import (
	"errors"
	"strings"
)

// Errors of a primary_conninfo that can't be changed.
var (
	errPassword = errors.New("primary_conninfo has a password, which ALTER SYSTEM would write to the log: move it to the password file of the server")
	errConninfo = errors.New("primary_conninfo has another form than 'host=… user=…'")
)

// repoint returns a primary_conninfo with another host and port. The user and all options stay.
func repoint(conninfo, host, port string) (string, error) {
	next := "host=" + quoteConninfo(host) + " port=" + quoteConninfo(port)
	for rest := strings.TrimSpace(conninfo); rest != ""; rest = strings.TrimSpace(rest) {
		key, after, found := strings.Cut(rest, "=")
		if key = strings.TrimSpace(key); !found || strings.Trim(key, "abcdefghijklmnopqrstuvwxyz_") != "" {
			return "", errConninfo // for example, a URI
		}
		value, remaining, closed := conninfoValue(strings.TrimSpace(after))
		if !closed {
			return "", errConninfo
		}
		rest = remaining
		switch key {
		case "host", "hostaddr", "port":
		case "password":
			return "", errPassword
		default:
			next += " " + key + "=" + quoteConninfo(value)
		}
	}
	return next, nil
}

// conninfoValue reads a value as libpq does: in quotes or up to a space, with backslashes before
// special characters. It reports whether no quote is missing.
func conninfoValue(text string) (value, rest string, closed bool) {
	quoted := strings.HasPrefix(text, "'")
	if quoted {
		text = text[1:]
	}
	var b strings.Builder
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '\\' && i+1 < len(text):
			i++
			b.WriteByte(text[i])
		case quoted && c == '\'', !quoted && (c == ' ' || c == '\t'):
			return b.String(), text[i+1:], true
		default:
			b.WriteByte(c)
		}
	}
	return b.String(), "", !quoted
}

func quoteConninfo(value string) string {
	if value != "" && !strings.ContainsAny(value, " \t'\\") {
		return value
	}
	return "'" + strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(value) + "'"
}
