package ui

import (
	"bytes"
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

// assetPrefix begins the addresses of what pages load. The next segment changes with the files, so browsers keep them for good.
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
		panic(err) // they are in the program
	}
	return hex.EncodeToString(sum.Sum(nil)[:6])
})

// style is how all pages look. It stands in each, as a browser shows nothing before it has it: over a slow line another question and answer would
// take longer than these few kilobytes.
var style = sync.OnceValue(func() string {
	text, err := files.ReadFile("files/style.css")
	if err != nil {
		panic(err) // it is in the program
	}
	return string(text)
})

// styleHash is by what browsers know that the style is ours.
var styleHash = sync.OnceValue(func() string {
	sum := sha256.Sum256([]byte(style()))
	return "'sha256-" + base64.StdEncoding.EncodeToString(sum[:]) + "'"
})

func serveAsset(w http.ResponseWriter, hr *http.Request) {
	name := path.Base(hr.URL.Path)
	text, err := files.ReadFile("files/" + name)
	if err != nil { // it may be kept compressed, as every browser takes it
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

// templates are the pages by name, each within the frame. They are read when somebody opens the first page: an agent whose pages nobody wants has none.
var templates = sync.OnceValue(func() map[string]*template.Template {
	root := template.Must(template.New("layout.html").Funcs(templateFuncs).ParseFS(files, "files/layout.html", "files/partials.html"))
	all := map[string]*template.Template{}
	names, err := fs.Glob(files, "files/*.html")
	if err != nil {
		panic(err)
	}
	for _, name := range names {
		base := strings.TrimSuffix(path.Base(name), ".html")
		if base == "layout" || base == "partials" {
			continue
		}
		all[base] = template.Must(template.Must(root.Clone()).ParseFS(files, name))
	}
	return all
})

// layout is what every page has around its own content.
type layout struct {
	Title     string
	Section   string // of the navigation that the page belongs to
	User      string // as whom the person has signed in, "" if he has not
	Here      string // the page's own address
	Changes   string // what the page is about, for the stream of changes; "": it stays as it is
	Index     uint64 // of the state that the page shows
	IsRefresh bool   // a page that is open asks for what has changed, and looks already as it should
	Page      any
}

// pageInfo is what a page says of itself to the frame.
type pageInfo struct {
	title, section string
	topics         []string // of the events after which it looks otherwise, as api.EventsQuery has them
	namespace      string   // of these
	index          uint64
}

// render answers with a page.
func (v *pageRequest) render(name string, l pageInfo, page any) error {
	f := layout{Title: l.title, Section: l.section, Here: v.URL.RequestURI(), Index: l.index, Page: page}
	if len(l.topics) > 0 {
		f.Changes = changesURL(l)
	}
	if v.token != "" {
		ctx, cancel := v.withTimeout()
		defer cancel()
		if token, _, err := v.Token(ctx, "self", api.Query{Stale: true}); err == nil {
			f.User = token.Name
		}
		if f.User == "" {
			f.User = "Signed in"
		}
	}
	v.write(http.StatusOK, name, f)
	return nil
}

// renderStatic answers with a page that asks nothing.
func (v *pageRequest) renderStatic(status int, name, title string, page any) {
	f := layout{Title: title, Here: v.URL.RequestURI(), Page: page}
	if v.localClient != nil && v.token != "" {
		f.User = "Signed in"
	}
	v.write(status, name, f)
}

func (v *pageRequest) write(status int, name string, f layout) {
	v.w.Header().Set("Content-Type", "text/html; charset=utf-8")
	f.IsRefresh = v.Header.Get("Sec-Fetch-Dest") == "empty"
	err := writeCompressed(v.w, v.Request, status, func() ([]byte, error) {
		var text bytes.Buffer
		err := templates()[name].Execute(&text, f)
		return stripControlChars(text.Bytes()), err
	})
	if err != nil {
		http.Error(v.w, "Cannot render this page (this is a bug): "+err.Error(), http.StatusInternalServerError)
	}
}

// ansiEscapes are what programs write to have a terminal show colours, or do other things.
var ansiEscapes = regexp.MustCompile(`\x1b(\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b]*(\x07|\x1b\\)|[()][0-9A-B]|[=>78DEHMc])?`)

// textAttributes are the attributes of a tag that people hear or read, and nothing else does.
var textAttributes = regexp.MustCompile(` (aria-label|title|placeholder)="[^"]*"`)

// stripControlChars takes characters out of the text of a page that turn around what stands behind them, and what is for terminals alone or cannot be seen. What people edit stays as
// it is, and so do addresses: it comes back.
func stripControlChars(page []byte) []byte {
	isUnsafe := func(r rune) bool {
		return unicode.Is(unicode.Bidi_Control, r) || unicode.IsControl(r) && !strings.ContainsRune("\n\t\r", r)
	}
	if !bytes.ContainsFunc(page, isUnsafe) {
		return page
	}
	plain := func(text []byte) []byte {
		return bytes.Map(func(r rune) rune {
			if isUnsafe(r) {
				return -1
			}
			return r
		}, ansiEscapes.ReplaceAll(text, nil))
	}
	var all []byte
	for _, part := range bytes.SplitAfter(page, []byte("<")) { // which text of users has as &lt;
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
