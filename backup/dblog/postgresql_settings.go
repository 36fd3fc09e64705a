package dblog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"regexp"
	"strconv"
	"strings"

	"github.com/jackc/pglogrepl"
)

// requirements are the settings without which a server can't replay a log, or discards data. Each is the highest value that the
// base backup or the log has.
type requirements struct {
	limits                [len(limitNames)]uint32
	level                 uint32 // wal_level
	hints, commitTimes    bool
	origins, majorVersion int // each subscription has a replication origin
}

// limitNames has the order of the control file and of xl_parameter_change.
var limitNames = [...]string{"max_connections", "max_worker_processes", "max_wal_senders", "max_prepared_transactions", "max_locks_per_transaction"}

func (q *requirements) add(limits, level []byte, hints, commitTimes byte) {
	for i := range q.limits {
		q.limits[i] = max(q.limits[i], binary.LittleEndian.Uint32(limits[4*i:]))
	}
	q.level = max(q.level, binary.LittleEndian.Uint32(level))
	q.hints, q.commitTimes = q.hints || hints != 0, q.commitTimes || commitTimes != 0
}

var originLimit = regexp.MustCompile(`(?m)^max_(?:replication_slots|active_replication_origins) = '(\d+)'`)

// baseRequirements returns the requirements of a base backup.
func baseRequirements(root *os.Root) (q requirements, err error) {
	control, err := root.ReadFile(unfinished)
	if err != nil {
		return q, err
	}
	// The offsets in ControlFileData depend on the version. The settings are before floatFormat, which has a fixed value.
	at := bytes.Index(control, binary.LittleEndian.AppendUint64(nil, math.Float64bits(1234567)))
	if at < 36 {
		return q, errors.New(controlFile + " is missing or has an unknown format")
	}
	q.add(control[at-28:], control[at-36:], control[at-32], control[at-8])
	origins, _ := root.ReadFile("pg_logical/replorigin_checkpoint") // without the file, there are none
	for at := 4; at+16 <= len(origins); at += 16 {
		q.addOrigin(origins[at:])
	}
	live, _ := root.ReadFile(settingsFile)
	for _, m := range originLimit.FindAllSubmatch(live, -1) { // it is not lowered, because it also limits the slots
		n, _ := strconv.Atoi(string(m[1]))
		q.origins = max(q.origins, n)
	}
	version, err := root.ReadFile("PG_VERSION")
	q.majorVersion, _ = strconv.Atoi(string(bytes.TrimSpace(version))) // startCommand rejects other texts
	return q, err
}

// addOrigin notes the ID of a replication origin. The server assigns the lowest free ID, so the highest ID bounds their number.
func (q *requirements) addOrigin(id []byte) {
	const doNotReplicate = math.MaxUint16
	if n := int(binary.LittleEndian.Uint16(id)); n != doNotReplicate {
		q.origins = max(q.origins, n)
	}
}

// parameterChange is the kind of record that a server writes when it starts with other settings.
const parameterChange = 0x60

// setsMinimalLevel reports whether the log after a record was written with wal_level = minimal, which leaves out changes.
func setsMinimalLevel(r []byte) bool {
	data := dataOf(r, xlogManager, parameterChange)
	return len(data) >= 24 && binary.LittleEndian.Uint32(data[20:]) == 0
}

// addRecord adds the requirements of a record of the log.
func (q *requirements) addRecord(r []byte) {
	const setOrigin, hasOrigin = 0x00, 253
	if data := dataOf(r, xlogManager, parameterChange); len(data) >= 26 {
		q.add(data, data[20:], data[24], data[25])
	}
	if data := dataOf(r, originManager, setOrigin); len(data) >= 10 {
		q.addOrigin(data[8:])
	}
	if len(r) >= recordHeader+3 && r[recordHeader] == hasOrigin {
		q.addOrigin(r[recordHeader+1:])
	}
}

// String returns lines for postgresql.conf.
func (q requirements) String() string {
	const logical, defaultOrigins = 2, 10
	var b strings.Builder
	for i, name := range limitNames {
		fmt.Fprintf(&b, "%s = %d\n", name, q.limits[i])
	}
	fmt.Fprintf(&b, "wal_log_hints = %t\ntrack_commit_timestamp = %t\n", q.hints, q.commitTimes)
	if q.level >= logical {
		b.WriteString("wal_level = logical\n")
	}
	origins := "max_replication_slots"
	if q.majorVersion >= 18 {
		origins = "max_active_replication_origins"
	}
	if q.origins > defaultOrigins {
		fmt.Fprintf(&b, "%s = %d\n", origins, q.origins)
	}
	return b.String()
}

// isolation keeps a restored server away from other servers. It is in postgresql.auto.conf, so it also holds if the server is
// started with the configuration of the live server. Without its standbys, the first commit would wait forever.
const isolation = `
# No subscriptions, background jobs, archiving or standbys until ALTER SYSTEM RESET ALL and a restart.
max_logical_replication_workers = 0
max_worker_processes = 0
archive_mode = off
archive_cleanup_command = ''
synchronous_standby_names = ''
primary_conninfo = ''
primary_slot_name = ''
`

// recoverySettings are removed by the server when it has recovered. Otherwise its replicas would have them too, and be promoted
// at once. With hot_standby, the server would need the max_worker_processes of the live server.
const recoverySettings = `
restore_command = 'false' # until recovered (all WAL is in pg_wal)
recovery_target_action = 'promote' # until recovered
recovery_target_timeline = '%d' # until recovered
recovery_target_lsn = '%s' # until recovered
recovery_target_inclusive = off # until recovered
hot_standby = off # until recovered
recovery_end_command = 'sed -i "/# until recovered/d" postgresql.auto.conf' # until recovered
`

// harmless matches the lines of settingsFile that change the results of queries, and name no file, library or locale.
var harmless = regexp.MustCompile(`(?m)^(DateStyle|IntervalStyle|TimeZone|log_timezone|default_text_search_config|bytea_output|extra_float_digits|standard_conforming_strings) = '.*'\n`)

// setAside renames the configuration of the live server, and returns lines that would include it again. Any of its settings,
// or of the files that it includes, could name a file, library or server that is in use or missing.
func (s *segments) setAside() (includes string, err error) {
	for _, name := range []string{settingsFile, "postgresql.conf", "postgresql.auto.conf"} {
		former := s.formerName(name)
		if err := s.root.Rename(name, former); errors.Is(err, fs.ErrNotExist) {
			continue
		} else if err != nil {
			return "", err
		}
		if err := s.root.Chown(former, s.uid, s.gid); err != nil {
			return "", err
		}
		includes += "#include '" + former + "'\n"
	}
	return includes, nil
}

// formerName returns the name that setAside gives to a file. It has the timeline, so that the backup of a restored server
// keeps the files of the former restore.
func (s *segments) formerName(name string) string {
	return fmt.Sprintf("%s.timeline-%d", name, s.first)
}

// configure makes the server recover at its next start, with a configuration of its own.
func (s *segments) configure() error {
	live, _ := s.root.ReadFile(settingsFile) // the server starts without them too
	includes, err := s.setAside()
	if err != nil {
		return err
	}
	required := "\n# Required by the backup.\n" + s.needs.String()
	if tablespaces, _ := fs.ReadDir(s.root.FS(), "pg_tblspc"); len(tablespaces) > 0 || len(s.patches) > 0 {
		required += "allow_in_place_tablespaces = on\n" // its replicas need that too
	}
	target := ""
	// With a time as its target, the server would replay all records before the next commit. Those of DROP DATABASE delete
	// its files. Without a later record, it would fail.
	if s.later {
		target = pglogrepl.LSN(max(s.commitEnd, s.needed)).String()
	}
	const title = "# Written by pharos restore.\n"
	files := map[string]string{
		"recovery.signal": "",
		"postgresql.conf": title + string(bytes.Join(harmless.FindAll(live, -1), nil)) +
			"\n# The settings of the former server. Check their paths and addresses before you use them.\n" + includes + required,
		"postgresql.auto.conf": title + required + isolation + fmt.Sprintf(recoverySettings, s.timeline, target),
	}
	for name, content := range map[string]string{"pg_hba.conf": "local all all peer\n", "pg_ident.conf": ""} {
		if _, err := s.root.Stat(name); err != nil { // Debian keeps them in /etc
			files[name] = content
		}
	}
	for name, content := range files {
		if err := errors.Join(s.root.WriteFile(name, []byte(content), 0o600), s.root.Chown(name, s.uid, s.gid)); err != nil {
			return err
		}
	}
	return errors.Join(s.root.RemoveAll("standby.signal"), s.root.Chown(".", s.uid, s.gid))
}
