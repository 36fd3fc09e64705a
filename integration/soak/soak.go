// Package soak enlarges tests: 'make test' uses their small sizes, and 'make soak' sets environment variables.
package soak

import (
	"os"
	"strconv"
	"testing"
)

// Number returns the number in an environment variable, or the usual one if the variable is not set.
func Number(t testing.TB, variable string, usual int) int {
	t.Helper()
	text := os.Getenv(variable)
	if text == "" {
		return usual
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < 0 {
		t.Fatalf("%s=%q: expected a number from 0 up", variable, text)
	}
	return n
}

// Long reports whether PHAROS_SOAK selects the long forms of the tests.
func Long() bool { return os.Getenv("PHAROS_SOAK") != "" }
