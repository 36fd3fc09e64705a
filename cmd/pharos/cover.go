//go:build cover

package main

import _ "github.com/scloudstack/pharos/integration/coverage" // saves the counters of killed nodes in make soak
