package main

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/node"
)

// keyFile is where a node keeps its own key, in its data folder.
const keyFile = "node.key"

func (a *app) keyCmd() *cobra.Command {
	return commandGroup(&cobra.Command{
		Use:   "key",
		Short: "Create and show the key with which this node signs its messages",
		Long: `Each node signs its messages with its own key. The private key stays in the
node's data folder. The public key is in the configuration of all nodes, under
nodes. A node without a key creates one at its first start.`,
		Example: `  pharos cluster key new
  pharos cluster key show --data-dir /var/lib/pharos`,
	}, a.keyNewCmd(), a.keyShowCmd())
}

func (a *app) keyNewCmd() *cobra.Command {
	return a.identityCmd(&cobra.Command{
		Use:   "new",
		Short: "Create this node's key, and print its public key",
		Long: `Writes ` + keyFile + ` into the data folder, readable by the folder's owner only. A key
that exists is never replaced: the other nodes would reject its messages.`,
		Example: `  pharos cluster key new
  pharos cluster key new --file /etc/pharos/edge-a1.key`,
	}, func(path string) (ed25519.PrivateKey, error) {
		key, err := node.MakeIdentity(path)
		if errors.Is(err, fs.ErrExist) {
			err = fmt.Errorf("%w: it is not replaced; 'pharos cluster key show' prints its public half", err)
		}
		return key, err
	})
}

func (a *app) keyShowCmd() *cobra.Command {
	return a.identityCmd(&cobra.Command{
		Use:   "show",
		Short: "Print the public half of this node's key",
		Example: `  pharos cluster key show
  pharos cluster key show --data-dir /var/lib/pharos`,
	}, func(path string) (ed25519.PrivateKey, error) {
		key, err := node.LoadIdentity(path)
		if errors.Is(err, fs.ErrNotExist) {
			err = fmt.Errorf("%w; the node makes one at its first start, 'pharos cluster key new' does so now", err)
		}
		return key, err
	})
}

// identityCmd is a command that gets a node's key, of this machine, and prints
// its public half.
func (a *app) identityCmd(cmd *cobra.Command, get func(path string) (ed25519.PrivateKey, error)) *cobra.Command {
	var file string
	cmd.Args = cobra.NoArgs
	cmd.RunE = func(*cobra.Command, []string) error {
		if a.remote.URL != "" || a.socket != "" {
			return usagef("a key is made and shown on the node's machine: --data-dir names its folder")
		}
		if file == "" {
			dir, err := a.nodeFolder()
			if err != nil {
				return err
			}
			file = filepath.Join(dir, keyFile)
		}
		key, err := get(file)
		if err != nil {
			return err
		}
		public := node.PublicText(key.Public().(ed25519.PublicKey))
		return a.printResult(map[string]string{"file": file, "public_key": public}, func(p *page) { p.linef("%s", public) })
	}
	cmd.Flags().StringVar(&file, "file", "", "the key's `file`, as node.key_file (default "+keyFile+" in the data folder)")
	return cmd
}

func (a *app) gossipKeyCmd() *cobra.Command {
	return commandGroup(&cobra.Command{
		Use:   "gossip-key",
		Short: "Create the shared keys that encrypt gossip",
		Long: `cluster.keys_file has one gossip key per line. A node encrypts with the first
key and decrypts with all. To replace a key without interruption, take three
steps, each on every node before the next one starts:

  1. add the new key to the end of the file, and run 'pharos reload'
  2. move it to the first line, and run 'pharos reload'
  3. delete the old key, and run 'pharos reload'

'pharos reload' refuses a step that another node is not ready for.
'pharos cluster status' shows the keys of each node.`,
		Example: `  pharos cluster gossip-key new`,
	}, a.gossipKeyNewCmd())
}

func (a *app) gossipKeyNewCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "new",
		Short: "Print a new gossip key for cluster.keys_file",
		Long: `Prints the key on standard output and its fingerprint on standard error.
'pharos cluster status' shows the same fingerprint once a node uses the key.`,
		Example: `  (umask 077; pharos cluster gossip-key new >> /etc/pharos/gossip.keys)`,
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			key, fingerprint := node.NewGossipKey()
			if a.output == "text" {
				a.errPage().linef("fingerprint %s: add this key to cluster.keys_file on every node", fingerprint)
			}
			return a.printResult(map[string]string{"key": key, "fingerprint": fingerprint}, func(p *page) { p.linef("%s", key) })
		},
	}
}
