package main

import (
	"fmt"
	"os"

	"github.com/miekg/dns"
	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/zones"
)

// newZoneKey is the result of 'zone key new'.
type newZoneKey struct {
	Zone string `json:"zone"`
	File string `json:"file"` // without .key and .private
	Tag  uint16 `json:"tag"`
	DS   string `json:"ds"` // the record for the parent zone
}

func (a *app) zoneKeyCmd() *cobra.Command {
	return commandGroup(&cobra.Command{
		Use:     "key",
		Short:   "Create DNSSEC keys",
		Example: "  pharos zone key new shop.example",
	}, a.zoneKeyNewCmd())
}

func (a *app) zoneKeyNewCmd() *cobra.Command {
	var dir, algorithm string
	cmd := &cobra.Command{
		Use:   "new ZONE",
		Short: "Create a DNSSEC key for a zone",
		Long: `Writes a key that signs the whole zone, as a pair of files in the format of
dnssec-keygen. It replaces no file and needs no running node. The key has no
effect until the zone lists it in dnssec.keys.`,
		Example: `  pharos zone key new shop.example --dir /etc/pharos/keys
  pharos zone key new shop.example --algorithm ed25519`,
		Args: requireArgs("ZONE"),
		RunE: func(_ *cobra.Command, args []string) error {
			number, ok := map[string]uint8{"ecdsap256sha256": dns.ECDSAP256SHA256, "ed25519": dns.ED25519}[algorithm]
			if !ok {
				return usagef("--algorithm: found %q, expected ecdsap256sha256 or ed25519", algorithm)
			}
			apex, err := zones.NameToWire(args[0])
			if err != nil {
				return usagef("%v", err)
			}
			if err := os.MkdirAll(dir, 0o755); err != nil {
				return fmt.Errorf("create the folder for the key: %w", err)
			}
			zone := zones.NameText(apex)
			key, err := zones.GenerateKey(zone, dir, number)
			if err != nil {
				return err
			}
			ds := key.DS()
			k := newZoneKey{
				Zone: zone, File: key.File, Tag: key.Tag(),
				DS: fmt.Sprintf("%s DS %d %d %d %s", zone, ds.KeyTag, ds.Algorithm, ds.DigestType, ds.Digest),
			}
			return a.printResult(k, func(p *page) { p.newZoneKey(k) })
		},
	}
	cmd.Flags().StringVar(&dir, "dir", ".", "`folder` for the two files")
	cmd.Flags().StringVar(&algorithm, "algorithm", "ecdsap256sha256", "`name` of the algorithm: ecdsap256sha256 or ed25519")
	return cmd
}

func (p *page) newZoneKey(k newZoneKey) {
	p.linef("Created key %d of %s", k.Tag, k.Zone)
	p.linef("  %s.key", k.File)
	p.linef("  %s.private", k.File)
	p.linef("Copy both files to all nodes with the role dns. Only the node may read the private one.")
	p.linef("Append the key to dnssec.keys of the zone, and run pharos reload on each node.")
	p.linef("Once 'pharos zone status' asks for it, give this record to the parent zone:")
	p.linef("%s", k.DS)
}
