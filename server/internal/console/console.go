// Package console serves the web console. Its source is in the directory console of the repository, and `make console` builds
// it into dist, which is committed so that building Tidemark needs no Node.
package console

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"crypto/sha256"
	"embed"
	"fmt"
	"io/fs"
	"net/http"
	"strings"
	"sync"
	"time"
)

//go:embed dist
var dist embed.FS

const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'"

// Handler serves the page at / and its files. The page uses relative URLs, so it works under any path prefix.
func Handler() http.Handler {
	return http.HandlerFunc(serveFile)
}

type file struct {
	plain, gzipped []byte
	etag           string
}

// files returns the embedded files by path. It compresses them once, at the first request. It ignores errors, because it reads and writes
// only memory.
var files = sync.OnceValue(func() map[string]file {
	byName := map[string]file{}
	assets, _ := fs.Glob(dist, "dist/assets/*")
	for _, name := range append(assets, "dist/index.html") {
		plain, _ := dist.ReadFile(name)
		var gzipped bytes.Buffer
		writer := gzip.NewWriter(&gzipped)
		_, _ = writer.Write(plain)
		_ = writer.Close()
		byName[name] = file{plain, gzipped.Bytes(), fmt.Sprintf(`W/"%.12x"`, sha256.Sum256(plain))}
	}
	return byName
})

func serveFile(w http.ResponseWriter, r *http.Request) {
	name := cmp.Or(strings.TrimPrefix(r.URL.Path, "/"), "index.html")
	file, ok := files()["dist/"+name]
	if !ok {
		http.NotFound(w, r)
		return
	}
	header := w.Header()
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		header.Set("Allow", "GET, HEAD")
		http.Error(w, "this is the console; the API is under /v1/", http.StatusMethodNotAllowed)
		return
	}
	header.Set("Content-Security-Policy", contentSecurityPolicy)
	header.Set("X-Content-Type-Options", "nosniff")
	header.Set("Referrer-Policy", "same-origin")
	// File names are the same in every version, so that during a rollout any server has them. A browser must therefore check the ETag
	// before it uses a cached file.
	header.Set("Cache-Control", "no-cache")
	header.Set("ETag", file.etag)
	header.Set("Vary", "Accept-Encoding")
	content := file.plain
	if strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
		content = file.gzipped
		header.Set("Content-Encoding", "gzip")
	}
	http.ServeContent(w, r, name, time.Time{}, bytes.NewReader(content))
}
