package main

import (
	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/docs"
	"github.com/scloudstack/pharos/internal/config"
)

func (a *app) schemaCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "schema",
		Short: "Print a JSON Schema of the configuration, for completion in editors",
		Long: `Print a JSON Schema of the configuration, for completion in editors.

For editors with yaml-language-server, start the main file and each included
file with the line below. A relative path starts at the directory of that file.

  # yaml-language-server: $schema=/etc/pharos/schema.json

The schema has the keys and their types. Only 'pharos check' finds all errors.`,
		Example: `  pharos schema > /etc/pharos/schema.json`,
		Args:    cobra.NoArgs,
		RunE:    func(*cobra.Command, []string) error { return a.printJSON(config.Schema(docs.Config)) },
	}
}
