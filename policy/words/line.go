package words

import (
	"regexp"
	"strings"
)

// attempt matches a line in which a driver reports the error of one address of a server.
var attempt = regexp.MustCompile(`^(\S+:\d+) \(\S+\): (.*)`)

// OneLine joins the lines of a text, such as that of errors.Join, without those that repeat an
// earlier line. An error of several addresses appears once.
func OneLine(text string) string {
	if !strings.Contains(text, "\n") {
		return text
	}
	var joined string
	seen := map[string]bool{"": true}
	for _, line := range Unique(Each(strings.Split(text, "\n"), strings.TrimSpace)) {
		key := line
		if m := attempt.FindStringSubmatch(line); m != nil {
			if key = strings.ReplaceAll(m[2], m[1], ""); seen[key] {
				joined += " (also " + m[1] + ")"
			}
		}
		switch {
		case seen[key]:
		case joined == "":
			joined = line
		case strings.HasSuffix(joined, ":"), strings.HasSuffix(joined, "."):
			joined += " " + line
		default:
			joined += "; " + line
		}
		seen[key] = true
	}
	return joined
}
