package database

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestUnknownEngine(t *testing.T) {
	file := filepath.Join(t.TempDir(), "dsn")
	if err := os.WriteFile(file, []byte("host=127.0.0.1 port=1"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, engine := range []Engine{{}, {Name: "mysql"}} {
		_, connect := Connect(t.Context(), engine, Login{File: file})
		_, read := NewServer(engine, Login{File: file}).Read(t.Context())
		observe := Observe(t.Context(), engine, []Login{{File: file}})[0].Err
		for name, err := range map[string]error{"Connect": connect, "Read": read, "Observe": observe} {
			if !errors.Is(err, ErrUnknownEngine) {
				t.Errorf("%s with the engine %q: found %v, want %v", name, engine, err, ErrUnknownEngine)
			}
		}
	}
}
