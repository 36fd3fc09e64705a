package dblog

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"
)

// mariaHost has the facts that a server takes from its host. A base backup can't carry them, so it records them, and a
// restore warns of each difference. Earlier base backups have the zero value.
type mariaHost struct {
	At time.Time `json:"at"`
	// Offsets are those of the host's time zone, at At and half a year later. No query returns the name of that zone.
	Offsets string `json:"offsets"`
	// UsesZone reports that sessions have that zone by default. The log then calls it only SYSTEM.
	UsesZone  bool   `json:"uses_zone"`
	Stopwords string `json:"stopwords"` // the ft_stopword_file; empty without a file
}

// hostComment begins the line with a mariaHost. It is a comment in SQL, and in an option file.
const hostComment = "\n# Host of the server: "

// readHost returns the facts of a server's host for a time.
func readHost(ctx context.Context, s session, at time.Time) (mariaHost, error) {
	const offset = "TIMESTAMPDIFF(SECOND, '%[1]s', CONVERT_TZ('%[1]s', '+00:00', 'SYSTEM'))"
	offsetAt := func(t time.Time) string { return fmt.Sprintf(offset, t.UTC().Format(time.DateTime)) }
	rows, err := allRows(ctx, s, "SELECT @@GLOBAL.time_zone, NULLIF(@@GLOBAL.ft_stopword_file, '(built-in)'), "+
		offsetAt(at)+", "+offsetAt(at.AddDate(0, 6, 0)))
	if err != nil || len(rows) == 0 {
		return mariaHost{}, err
	}
	row := rows[0]
	return mariaHost{At: at, UsesZone: row[0] == "SYSTEM", Stopwords: row[1], Offsets: formatOffset(row[2]) + " and " + formatOffset(row[3])}, nil
}

// formatOffset returns a number of seconds in the form +01:00.
func formatOffset(seconds string) string {
	n, _ := strconv.Atoi(seconds) // NULL for a time that the server can't convert
	return time.Time{}.In(time.FixedZone("", n)).Format("-07:00")
}

// comment returns the line that parseHost finds.
func (h mariaHost) comment() string {
	text, _ := json.Marshal(h) // it fails only after the year 9999
	return hostComment + string(text) + "\n"
}

// parseHost returns the facts in the head of a dump, or in settingsOfFiles.
func parseHost(text []byte) (h mariaHost) {
	_, rest, _ := strings.Cut(string(text), hostComment)
	line, _, _ := strings.Cut(rest, "\n")
	_ = json.Unmarshal([]byte(line), &h) // earlier base backups lack it
	return h
}

// dumpHost returns the facts of a dump. It leaves all of the dump in the reader.
func dumpHost(dump *bufio.Reader) mariaHost {
	head, _ := dump.Peek(4096) // the next read has the error too
	return parseHost(head)
}

// filesHost returns the facts of the copy of files in a directory.
func filesHost(dir *os.Root) mariaHost {
	text, _ := dir.ReadFile(settingsOfFiles) // filesSettings has the error
	return parseHost(text)
}

// warningsFor returns the differences between the source of a base backup and the server that has replayed its log.
// A failure is a warning too, because the data is restored.
func (h mariaHost) warningsFor(ctx context.Context, server *mariaDB) (warnings []string) {
	if h.At.IsZero() {
		return []string{"the base backup lacks the time zone of its source, and may lack its settings: " +
			"if this server has others, check times that a replayed ALTER TABLE has converted, and full-text searches"}
	}
	var own mariaHost
	client, err := server.open()
	if err == nil {
		defer func() { _ = client.Close() }()
		own, err = readHost(ctx, client, h.At)
	}
	if err != nil {
		return []string{"the time zone and the stopwords of the source were not compared: " + err.Error()}
	}
	if h.UsesZone && h.Offsets != own.Offsets {
		warnings = append(warnings, fmt.Sprintf("the time zone of the source has the offsets %s in a year, but that of this server's host has %s. "+
			"A replayed ALTER TABLE may have shifted times: give the host the zone of the source, and restore again", h.Offsets, own.Offsets))
	}
	if h.Stopwords != "" && h.Stopwords != own.Stopwords {
		warnings = append(warnings, fmt.Sprintf("the restore lacked the source's ft_stopword_file, %s, so searches may miss rows: "+
			"set it, and run REPAIR TABLE … QUICK for the MyISAM and Aria tables with a full-text index", h.Stopwords))
	}
	return warnings
}

// zone returns the variable that gives a program the most likely time zone of the source.
func (h mariaHost) zone() string {
	if h.Offsets == "+00:00 and +00:00" { // the only offsets that tell the zone
		return "TZ=UTC"
	}
	return "TZ=" + cmp.Or(os.Getenv("TZ"), ":/etc/localtime")
}
