package demo

import (
	"context"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"time"
)

// ServeDrill is the application of the demo's drill. It serves the restored files in the working directory until ctx ends.
func ServeDrill(ctx context.Context, address string) error {
	l, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	pages := http.NewServeMux()
	pages.Handle("/", http.FileServer(http.Dir(".")))
	pages.HandleFunc("/healthz", func(w http.ResponseWriter, _ *http.Request) {
		if files, _ := filepath.Glob("*/*"); len(files) == 0 { // the pattern is valid
			http.Error(w, "no dataset has a file", http.StatusServiceUnavailable)
			return
		}
		_, _ = io.WriteString(w, "ok\n")
	})
	return serveUntil(ctx, &http.Server{Handler: pages, ReadHeaderTimeout: 5 * time.Second}, l)
}
