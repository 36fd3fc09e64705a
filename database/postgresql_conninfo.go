package database

import (
	"errors"
	"slices"
	"strings"
)

// Errors of a primary_conninfo that can't be changed.
var (
	errPassword = errors.New("primary_conninfo has a password, which ALTER SYSTEM would write to the log: move it to the password file of the server")
	errConninfo = errors.New("primary_conninfo has another form than 'host=… user=…'")
)

// setting is a keyword of libpq with its value.
type setting struct{ key, value string }

func (s setting) isSecret() bool { return s.key == "password" || s.key == "sslpassword" }

// repoint returns a primary_conninfo with another host and port. The user and all options stay.
func repoint(conninfo, host, port string) (string, error) {
	settings, valid := parseConninfo(conninfo)
	if !valid {
		return "", errConninfo // for example, a URI
	}
	next := []setting{{"host", host}, {"port", port}}
	for _, s := range settings {
		if s.isSecret() {
			return "", errPassword
		}
		if s.key != "host" && s.key != "hostaddr" && s.key != "port" {
			next = append(next, s)
		}
	}
	return formatConninfo(next), nil
}

// withDefaults adds the settings that a primary_conninfo lacks, and reports whether there are any. It
// leaves a text alone that repoint would reject.
func withDefaults(conninfo string, defaults []setting) (string, bool) {
	settings, valid := parseConninfo(conninfo)
	if !valid || slices.ContainsFunc(settings, setting.isSecret) {
		return conninfo, false
	}
	before := len(settings)
	for _, d := range defaults {
		if !slices.ContainsFunc(settings, func(s setting) bool { return s.key == d.key }) {
			settings = append(settings, d)
		}
	}
	return formatConninfo(settings), len(settings) > before
}

// spaces separate settings.
const spaces = " \t\n\r\v\f"

// parseConninfo reads settings of the form 'host=… user=…', and reports whether the text has this form.
func parseConninfo(text string) (settings []setting, valid bool) {
	for rest := strings.TrimLeft(text, spaces); rest != ""; rest = strings.TrimLeft(rest, spaces) {
		key, after, found := strings.Cut(rest, "=")
		if key = strings.TrimRight(key, spaces); !found || strings.Trim(key, "abcdefghijklmnopqrstuvwxyz_") != "" {
			return nil, false
		}
		value, remaining, closed := conninfoValue(strings.TrimLeft(after, spaces))
		if !closed {
			return nil, false
		}
		settings, rest = append(settings, setting{key, value}), remaining
	}
	return settings, true
}

func formatConninfo(settings []setting) string {
	texts := make([]string, len(settings))
	for i, s := range settings {
		texts[i] = s.key + "=" + quoteConninfo(s.value)
	}
	return strings.Join(texts, " ")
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
		case quoted && c == '\'', !quoted && strings.IndexByte(spaces, c) >= 0:
			return b.String(), text[i+1:], true
		default:
			b.WriteByte(c)
		}
	}
	return b.String(), "", !quoted
}

func quoteConninfo(value string) string {
	if value != "" && !strings.ContainsAny(value, spaces+`'\`) {
		return value
	}
	return "'" + strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(value) + "'"
}
