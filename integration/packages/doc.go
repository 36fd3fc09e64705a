// Package packages tests the result of make packages in dist. Run it with make test-packages, as root.
package packages
