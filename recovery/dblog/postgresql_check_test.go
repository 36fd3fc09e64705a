package dblog

import (
	"strings"
	"testing"
)

func TestClientOlderThanServer(t *testing.T) {
	if testing.Short() {
		t.Skip("needs PostgreSQL")
	}
	if err := checkClient(t.Context(), 15); err != nil {
		t.Error(err)
	}
	if err := checkClient(t.Context(), 99); err == nil || !strings.Contains(err.Error(), "install the package postgresql-client-99") {
		t.Errorf("found the error %v of a later server", err)
	}
}
