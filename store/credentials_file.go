package store

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/scloudstack/pharos/safeguard/bounded"
)

// ErrProfile is the error of a credentials file in which the profile is missing or not clear.
var ErrProfile = errors.New("unknown profile")

// CheckCredentials returns an error if the credentials file of a bucket can't be used. It runs no program.
func CheckCredentials(cfg S3) error {
	if cfg.CredentialsFile == "" {
		return nil
	}
	_, err := readProfile(cfg.CredentialsFile, cfg.Profile)
	return err
}

// readProfile reads a file with an access key and a secret key, or a credentials file of the AWS tools.
func readProfile(path, profile string) (issuer, error) {
	const maxFile = 1 << 20 // bytes
	data, err := bounded.ReadSecret(path, maxFile)
	if err != nil {
		return issuer{}, fmt.Errorf("credentials: %w", err)
	}
	all := parseProfiles(string(data))
	names := slices.Sorted(maps.Keys(all))
	found, chosen := strings.Join(names, " or "), cmp.Or(profile, "default") // as with the tools of AWS
	switch {
	case profile != "" && all[profile] == nil:
		return issuer{}, fmt.Errorf("%w %q: %s has credentials for %s", ErrProfile, profile, path, cmp.Or(found, "no profile"))
	case all[chosen] == nil && len(all) == 1:
		chosen = names[0]
	case all[chosen] == nil && len(all) > 1:
		return issuer{}, fmt.Errorf("%w: %s has several: set profile to %s, or move the profile to a file of its own", ErrProfile, path, found)
	}
	keys, name := all[chosen], path
	if profile != "" {
		name = fmt.Sprintf("profile %s in %s", profile, path)
	}
	v := credentials.Value{
		AccessKeyID: keys["aws_access_key_id"], SecretAccessKey: keys["aws_secret_access_key"], SessionToken: keys["aws_session_token"],
		SignerType: credentials.SignatureV4,
	}
	if command := keys["credential_process"]; command != "" && v.AccessKeyID == "" {
		return issuer{name: "credential_process of " + name, issue: func(ctx context.Context) (credentials.Value, error) {
			return runProcess(ctx, path, command)
		}}, nil
	}
	if words := strings.Fields(string(data)); len(all) == 0 && len(words) == 2 {
		v.AccessKeyID, v.SecretAccessKey = words[0], words[1]
	}
	if v.AccessKeyID == "" || v.SecretAccessKey == "" {
		return issuer{}, fmt.Errorf("credentials %s: expected an access key and a secret key, separated by a space or a new line, or a profile with aws_access_key_id and aws_secret_access_key, or with credential_process", path)
	}
	return issuer{name: name, fixed: v}, nil
}

var profileHeading = regexp.MustCompile(`^\s*\[\s*(?:profile\s+)?([^\]]*?)\s*\]`)

// parseProfiles returns the keys of each profile that has credentials.
func parseProfiles(text string) map[string]map[string]string {
	all := map[string]map[string]string{}
	profile := "default"
	for line := range strings.Lines(strings.TrimPrefix(text, "\ufeff")) {
		if heading := profileHeading.FindStringSubmatch(line); heading != nil {
			profile = heading[1]
		}
		key, value, _ := strings.Cut(line, "=")
		switch key = strings.ToLower(strings.TrimSpace(key)); key {
		case "aws_access_key_id", "aws_secret_access_key", "aws_session_token", "credential_process":
			if all[profile] == nil {
				all[profile] = map[string]string{}
			}
			all[profile][key] = strings.TrimSpace(value)
		}
	}
	return all
}

var (
	commandWord = regexp.MustCompile(`(?:"[^"]*"|'[^']*'|\S)+`)
	quoted      = regexp.MustCompile(`"([^"]*)"|'([^']*)'`)
)

// runProcess runs the credential_process of a file. Errors quote neither its arguments nor its output: both can have secrets.
func runProcess(ctx context.Context, file, command string) (v credentials.Value, err error) {
	info, err := os.Stat(file)
	if err != nil {
		return v, err
	}
	if owner := int(info.Sys().(*syscall.Stat_t).Uid); owner != 0 && owner != os.Geteuid() { // or the node's user could become root
		return v, fmt.Errorf("the file belongs to another user, whose programs are not run: run chown root %s && chmod 640 %[1]s", file)
	}
	argv := commandWord.FindAllString(command, -1)
	for i := range argv {
		argv[i] = quoted.ReplaceAllString(argv[i], "$1$2")
	}
	argv[0], err = exec.LookPath(argv[0])
	if err != nil {
		return v, errors.New("its first word is not an executable program")
	}
	output, err := bounded.Program{Argv: argv, Env: os.Environ()}.Output(ctx)
	if err != nil {
		return v, fmt.Errorf("%w: run it as the user of the node to see its output", err)
	}
	var answer struct {
		Version                                    int
		AccessKeyID, SecretAccessKey, SessionToken string
		Expiration                                 time.Time
	}
	if json.Unmarshal(output, &answer) != nil || answer.Version != 1 {
		return v, errors.New(`expected JSON with "Version": 1, AccessKeyId, SecretAccessKey, and any Expiration as in RFC 3339`)
	}
	return credentials.Value{
		AccessKeyID: answer.AccessKeyID, SecretAccessKey: answer.SecretAccessKey, SessionToken: answer.SessionToken, Expiration: answer.Expiration,
	}, nil
}
