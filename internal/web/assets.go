package web

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"embed"
	"encoding/hex"
	"html/template"
	"io"
	"io/fs"
	"mime"
	"net/http"
	"path"
	"strings"
)

//go:embed templates/*.html
var templateFiles embed.FS

//go:embed assets
var assetFiles embed.FS

var templates = template.Must(template.New("").Funcs(template.FuncMap{"some": some}).ParseFS(templateFiles, "templates/*.html"))

// some returns the first five texts.
func some(texts []string) []string { return texts[:min(len(texts), 5)] }

// assets are the compressed files by name. assetsVersion is part of their URLs, so that browsers can keep them for good.
var assets, assetsVersion = loadAssets()

func loadAssets() (map[string][]byte, string) {
	files, hash := map[string][]byte{}, sha256.New()
	entries, err := assetFiles.ReadDir("assets")
	if err != nil {
		panic(err) // they are part of the program
	}
	for _, e := range entries {
		text, err := fs.ReadFile(assetFiles, path.Join("assets", e.Name()))
		if err != nil {
			panic(err)
		}
		hash.Write(text)
		var b bytes.Buffer
		z, _ := gzip.NewWriterLevel(&b, gzip.BestCompression) // fails only for an invalid level
		_, _ = z.Write(text)                                  // to memory
		_ = z.Close()
		files[e.Name()] = b.Bytes()
	}
	return files, hex.EncodeToString(hash.Sum(nil)[:6])
}

// serveAsset sends a file of the page. Anyone may read it: it is part of the program.
func serveAsset(w http.ResponseWriter, r *http.Request) {
	name := r.PathValue("name")
	text, ok := assets[name]
	if !ok {
		http.NotFound(w, r)
		return
	}
	h := w.Header()
	h.Set("Content-Type", mime.TypeByExtension(path.Ext(name)))
	h.Set("Cache-Control", "public, max-age=31536000, immutable")
	h.Set("Vary", "Accept-Encoding")
	if !strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
		if plain, err := assetFiles.Open(path.Join("assets", name)); err == nil { // embedded files need no Close
			_, _ = io.CopyBuffer(w, plain, make([]byte, 4<<10)) // a client that does not read holds only this buffer
		}
		return
	}
	h.Set("Content-Encoding", "gzip")
	_, _ = w.Write(text) // fails only if the client disconnected
}
