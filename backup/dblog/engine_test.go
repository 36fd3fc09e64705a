package dblog

import (
	"errors"
	"testing"

	"github.com/scloudstack/pharos/database"
)

func TestEngines(t *testing.T) {
	for _, engine := range database.Engines() {
		if _, err := New(engine, Options{}); err != nil {
			t.Error(err)
		}
	}
	for _, engine := range []database.Engine{{}, {Name: "mysql"}} {
		if _, err := New(engine, Options{}); !errors.Is(err, database.ErrUnknownEngine) {
			t.Errorf("engine %q: found %v, want %v", engine, err, database.ErrUnknownEngine)
		}
	}
}
