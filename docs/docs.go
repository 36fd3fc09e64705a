// Package docs has the pages that the program uses.
package docs

import _ "embed"

// Config is the reference of the configuration. Its tables describe the keys in pharos schema.
//
//go:embed config.md
var Config string
