package main

import (
	"cmp"
	"context"
	"runtime"
	"runtime/debug"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/api"
)

func (a *app) versionCmd() *cobra.Command {
	var running bool
	cmd := &cobra.Command{
		Use:   "version",
		Short: "Show the version of this program, and with --running of the node",
		Example: `  pharos version
  pharos version --running -o json`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			out := struct {
				Client api.Version  `json:"client"`
				Node   *api.Version `json:"node,omitempty"`
			}{Client: buildVersion()}
			if running {
				err := a.callNode(cmd.Context(), func(ctx context.Context, c *api.Client) error {
					v, err := c.Version(ctx)
					out.Node = &v
					return err
				})
				if err != nil {
					return err
				}
			}
			return a.printResult(out, func(p *page) {
				p.linef("pharos %s", versionText(out.Client))
				if out.Node != nil {
					p.linef("node   %s", versionText(*out.Node))
				}
			})
		},
	}
	cmd.Flags().BoolVar(&running, "running", false, "also show the version of the running node")
	return cmd
}

func versionText(v api.Version) string {
	words := []string{v.Version}
	if v.Commit != "" && !strings.Contains(v.Version, v.Commit) {
		words = append(words, v.Commit)
	}
	if !v.Built.IsZero() {
		words = append(words, v.Built.Format(time.DateOnly))
	}
	return strings.Join(append(words, v.Go, v.OS), " · ")
}

// version replaces the version that the go command records in the binary. Set it with
// -ldflags "-X main.version=v1.2.3".
var version string

// buildVersion returns the version, commit and platform that this program was built with.
func buildVersion() api.Version {
	v := api.Version{Version: version, Go: runtime.Version(), OS: runtime.GOOS + "/" + runtime.GOARCH}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return v
	}
	if m := info.Main.Version; v.Version == "" && m != "(devel)" {
		v.Version = m
	}
	v.Version = cmp.Or(v.Version, "development")
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			v.Commit = s.Value[:min(12, len(s.Value))]
		case "vcs.time":
			v.Built, _ = time.Parse(time.RFC3339, s.Value) // zero if it is invalid
		}
	}
	return v
}
