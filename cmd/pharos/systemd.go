package main

import (
	"cmp"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/internal/setup"
)

func (a *app) systemdCmd() *cobra.Command {
	var path string
	cmd := &cobra.Command{
		Use:   "systemd",
		Short: "Print the drop-in for systemd with the privileges that this node needs",
		Long: `Print the drop-in for systemd with the privileges that this node needs for its
configuration: to write to its stores, read the files of other users, announce
VIPs, restore, and run drills. Its comments say what each part allows.

Run it on the host of the node, and again when the configuration gets another
role, store, place or drill. Then reload systemd, and restart the node.
For a second node, add --node, and use pharos-replicate.service.d.`,
		Example: `  pharos systemd >50-pharos.conf
  install -D -m 644 -t /etc/systemd/system/pharos.service.d 50-pharos.conf
  systemctl daemon-reload && systemctl restart pharos`,
		Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			name := cmp.Or(a.node, a.getenv("PHAROS_NODE"))
			if name == "" && path == defaultConfig {
				name = serviceNodeName()
			}
			settings, _, err := config.Load(path, config.Options{Node: name, DataDir: a.dataDir, Starting: true, Getenv: a.getenv})
			if err != nil {
				return err
			}
			text := setup.DropIn(settings)
			return a.printResult(map[string]string{"drop_in": text}, func(p *page) { p.prompt(safeText(text)) })
		},
	}
	cmd.Flags().StringVarP(&path, "config", "c", defaultConfig, "configuration `file`")
	return cmd
}
