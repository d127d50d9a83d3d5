// This file implements template rendering and static assets.

package ui

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"embed"
	"encoding/base64"
	"encoding/hex"
	"html/template"
	"io/fs"
	"mime"
	"net/http"
	"path"
	"regexp"
	"strings"
	"sync"
	"unicode"

	"github.com/cluster/cluster/server/api"
)

//go:embed files
var files embed.FS

// assetPrefix starts the URLs of static assets. The next segment is a content hash, so browsers can
// cache them indefinitely.
const assetPrefix = "/ui/-/"

var assetVersion = sync.OnceValue(func() string {
	sum := sha256.New()
	entries, err := fs.ReadDir(files, "files")
	for _, entry := range entries {
		text, failed := files.ReadFile("files/" + entry.Name())
		if err = failed; err != nil {
			break
		}
		sum.Write(text)
	}
	if err != nil {
		panic(err) // the files are embedded
	}
	return hex.EncodeToString(sum.Sum(nil)[:6])
})

// style is the style sheet. It is inlined in every page, because it blocks rendering, and on a slow
// link another round trip costs more than its few kilobytes.
var style = sync.OnceValue(func() string {
	text, err := files.ReadFile("files/style.css")
	if err != nil {
		panic(err) // the file is embedded
	}
	return string(text)
})

// styleHash allows the inline style sheet in the Content-Security-Policy.
var styleHash = sync.OnceValue(func() string {
	sum := sha256.Sum256([]byte(style()))
	return "'sha256-" + base64.StdEncoding.EncodeToString(sum[:]) + "'"
})

func serveAsset(w http.ResponseWriter, hr *http.Request) {
	name := path.Base(hr.URL.Path)
	text, err := files.ReadFile("files/" + name)
	if err != nil { // it may be stored gzipped, which every browser accepts
		text, err = files.ReadFile("files/" + name + ".gz")
		w.Header().Set("Content-Encoding", "gzip")
	}
	if err != nil || path.Ext(name) == ".html" {
		w.Header().Del("Content-Encoding")
		http.NotFound(w, hr)
		return
	}
	w.Header().Set("Content-Type", mime.TypeByExtension(path.Ext(name)))
	w.Header().Set("Cache-Control", "public, max-age=31536000, immutable")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	_ = writeCompressed(w, hr, http.StatusOK, func() ([]byte, error) { return text, nil })
}

// templates returns the page templates by name, each within the layout. They are parsed on first
// use, so an agent whose UI is unused does not hold them.
var templates = sync.OnceValue(func() map[string]*template.Template {
	root := template.Must(template.New("layout.html").Funcs(templateFuncs).ParseFS(files, "files/layout.html", "files/*partials.html"))
	all := map[string]*template.Template{}
	names, err := fs.Glob(files, "files/*.html")
	if err != nil {
		panic(err)
	}
	for _, name := range names {
		base := strings.TrimSuffix(path.Base(name), ".html")
		if base == "layout" || strings.HasSuffix(base, "partials") {
			continue
		}
		all[base] = template.Must(template.Must(root.Clone()).ParseFS(files, name))
	}
	return all
})

// layout is the data of the layout that surrounds every page.
type layout struct {
	Title      string
	Section    string // the active navigation entry
	User       string // the signed-in user, or ""
	Here       string // the page's own URL
	Changes    string // the URL of its change stream, or "" for a static page
	Index      uint64 // of the state that the page shows
	IsRefresh  bool   // the script is refreshing an open page, which needs no style sheet
	Incomplete bool   // the script is to refresh the page at once
	Page       any
}

// pageInfo is a page's title, navigation entry and change subscription.
type pageInfo struct {
	title, section string
	topics         []string // the event topics that change it; see api.EventsQuery
	namespace      string   // of those events
	index          uint64
	status         int // 0 means 200
}

// render renders a page with the user's name and live updates.
func (pr *pageRequest) render(name string, l pageInfo, page any) error {
	f := layout{Title: l.title, Section: l.section, Here: pr.URL.RequestURI(), Index: l.index, Incomplete: pr.incomplete.Load(), Page: page}
	if len(l.topics) > 0 {
		f.Changes = changesURL(l)
	}
	if pr.token != "" {
		ctx, cancel := pr.withTimeout()
		defer cancel()
		if token, _, err := pr.Token(ctx, "self", api.Query{Stale: true}); err == nil {
			f.User = token.Name
		}
		f.User = cmp.Or(f.User, "Signed in")
	}
	pr.write(cmp.Or(l.status, http.StatusOK), name, f)
	return nil
}

// renderStatic renders a page without any API request.
func (pr *pageRequest) renderStatic(status int, name, title string, page any) {
	f := layout{Title: title, Here: pr.URL.RequestURI(), Page: page}
	if pr.localClient != nil && pr.token != "" {
		f.User = "Signed in"
	}
	pr.write(status, name, f)
}

// isRefresh reports whether the script made the request, to update an open page.
func (pr *pageRequest) isRefresh() bool { return pr.Header.Get("Sec-Fetch-Dest") == "empty" }

func (pr *pageRequest) write(status int, name string, f layout) {
	pr.w.Header().Set("Content-Type", "text/html; charset=utf-8")
	f.IsRefresh = pr.isRefresh()
	err := writeCompressed(pr.w, pr.Request, status, func() ([]byte, error) {
		var text bytes.Buffer
		err := templates()[name].Execute(&text, f)
		return stripControlChars(text.Bytes()), err
	})
	if err != nil {
		http.Error(pr.w, "Cannot render this page (this is a bug): "+err.Error(), http.StatusInternalServerError)
	}
}

// ansiEscapes matches terminal escape sequences.
var ansiEscapes = regexp.MustCompile(`\x1b(\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b]*(\x07|\x1b\\)|[()][0-9A-B]|[=>78DEHMc])?`)

// textAttributes matches the attributes whose values are only displayed or read aloud.
var textAttributes = regexp.MustCompile(` (aria-label|title|placeholder)="[^"]*"`)

// isControlChar reports whether a character controls the display of text, other than by white space.
func isControlChar(r rune) bool {
	return unicode.Is(unicode.Bidi_Control, r) || unicode.IsControl(r) && !strings.ContainsRune("\n\t\r", r)
}

// stripControlChars removes bidirectional overrides, control characters and terminal escapes from a
// page's visible text. Editable text and URLs are unchanged, because the browser sends them back.
func stripControlChars(page []byte) []byte {
	if !bytes.ContainsFunc(page, isControlChar) {
		return page
	}
	plain := func(text []byte) []byte {
		return bytes.Map(func(r rune) rune {
			if isControlChar(r) {
				return -1
			}
			return r
		}, ansiEscapes.ReplaceAll(text, nil))
	}
	var all []byte
	for _, part := range bytes.SplitAfter(page, []byte("<")) { // user text has it escaped as &lt;
		tag, text, whole := bytes.Cut(part, []byte(">"))
		if !whole || bytes.HasPrefix(tag, []byte("textarea")) {
			all = append(all, part...)
			continue
		}
		all = append(append(all, textAttributes.ReplaceAllFunc(tag, plain)...), '>')
		all = append(all, plain(text)...)
	}
	return all
}
