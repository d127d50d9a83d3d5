// This file implements browsing and downloading an allocation's files.

package ui

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"mime"
	"net/http"
	"net/url"
	"path"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

// filesPage lists a directory of an allocation.
type filesPage struct {
	allocRow
	Address    string
	Path       string
	Parent     string // "" at the root
	Entries    []fileRow
	All        int
	Prev, Next string // URLs of the adjacent pages
}

type fileRow struct {
	cluster.FileEntry
	Address, Size string
}

// filePage shows a chunk of a text file.
type filePage struct {
	allocRow
	Address  string
	Path     string
	Parent   string // URL of its directory
	Download string
	Size     string
	Text     string
	Binary   bool
	Piece    string // the byte range shown, or "" for the whole file
	Prev     string // URLs of the adjacent chunks, or ""
	Next     string
	End      string // URL of the last chunk
}

// A page lists at most filesPerPage files, or shows fileChunkSize bytes of one.
const filesPerPage, fileChunkSize = 500, 64 << 10

// fileURL returns the URL of a page about an allocation's file.
func fileURL(a *cluster.Allocation, page, name string, more ...string) string {
	q := url.Values{"path": {name}}
	for i := 0; i+1 < len(more); i += 2 {
		q.Set(more[i], more[i+1])
	}
	return api.AllocationPage(a.ID) + "/" + page + "?" + q.Encode()
}

func formatSize(n int64) string { return formatBytes(float64(n)) }

func showFiles(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	a, _, err := v.allocation(ctx)
	if err != nil {
		return err
	}
	stub := api.StubOf(a)
	p := filesPage{allocRow: newAllocRow(&stub), Address: api.AllocationPage(a.ID), Path: path.Clean("/" + v.URL.Query().Get("path"))}
	entries, err := v.ListFiles(ctx, a.ID, p.Path, api.Query{Namespace: a.Namespace()})
	if err != nil {
		return v.fileError(ctx, a, p.Path, err)
	}
	if p.Path != "/" {
		p.Parent = fileURL(a, "files", path.Dir(p.Path))
	}
	lists.SortStable(entries, func(a, b cluster.FileEntry) int {
		return cmp.Or(lists.CompareBool(b.IsDir, a.IsDir), strings.Compare(a.Name, b.Name))
	})
	p.All = len(entries)
	entries, p.Prev, p.Next = paginate(entries, filesPerPage, parsePageNumber(v.URL.Query().Get("page")), v.URL)
	for _, e := range entries {
		line := fileRow{FileEntry: e, Address: fileURL(a, "file", path.Join(p.Path, e.Name)), Size: formatSize(e.Size)}
		if e.IsDir {
			line.Address, line.Size = fileURL(a, "files", path.Join(p.Path, e.Name)), ""
		}
		p.Entries = append(p.Entries, line)
	}
	return v.render("files", pageInfo{title: p.Path + " in " + p.Name, section: sectionOf(a.Job)}, p)
}

// fileError handles a failed file read. If the user may read the allocation's files, a denial means
// that the file is private to the task, and must not lead to the sign-in page.
func (pr *pageRequest) fileError(ctx context.Context, a *cluster.Allocation, name string, err error) error {
	if cluster.CodeOf(err) != cluster.CodeForbidden {
		return err
	}
	if may, _ := pr.May(ctx, api.ReadFS, a.Namespace(), a.JobID()); !may {
		return err
	}
	const title = "Private to the task"
	pr.renderStatic(http.StatusForbidden, "error", title, errorPage{Title: title, Text: fmt.Sprintf("Only the task can read %s.", name), Back: fileURL(a, "files", path.Dir(name))})
	return nil
}

// showFile shows a chunk of a text file.
func showFile(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	a, _, err := v.allocation(ctx)
	if err != nil {
		return err
	}
	name := path.Clean("/" + v.URL.Query().Get("path"))
	file, err := v.StatFile(ctx, a.ID, name, api.Query{Namespace: a.Namespace()})
	if err != nil {
		return v.fileError(ctx, a, name, err)
	}
	if file.IsDir {
		return v.redirect(fileURL(a, "files", name))
	}
	from, err := strconv.ParseInt(v.URL.Query().Get("from"), 10, 64)
	if err != nil || from < 0 || from >= file.Size {
		from = 0
	}
	stub := api.StubOf(a)
	p := filePage{allocRow: newAllocRow(&stub), Address: api.AllocationPage(a.ID), Path: name, Parent: fileURL(a, "files", path.Dir(name)), Download: fileURL(a, "download", name), Size: formatSize(file.Size)}
	if file.Size > 0 {
		q := withParams(api.Query{Namespace: a.Namespace()}, "path", name, "offset", strconv.FormatInt(from, 10), "limit", strconv.Itoa(fileChunkSize))
		body, err := v.Stream(ctx, api.FSReadAt.URL(a.ID.String()), q)
		if err != nil {
			return err
		}
		defer body.Close()
		piece, err := io.ReadAll(io.LimitReader(body, fileChunkSize))
		if err != nil {
			return err
		}
		p.Text, p.Binary = decodeText(piece)
	}
	if file.Size > fileChunkSize && !p.Binary {
		at := func(from int64) string { return fileURL(a, "file", name, "from", strconv.FormatInt(from, 10)) }
		p.Piece = fmt.Sprintf("%s at offset %s", formatSize(min(fileChunkSize, file.Size-from)), formatSize(from))
		if from > 0 {
			p.Prev = at(max(0, from-fileChunkSize))
		}
		if from+fileChunkSize < file.Size {
			p.Next, p.End = at(from+fileChunkSize), at(file.Size-fileChunkSize)
		}
	}
	return v.render("file", pageInfo{title: name + " in " + p.Name, section: sectionOf(a.Job)}, p)
}

// decodeText returns a chunk as text, without partial characters at its ends, or reports that it is
// binary.
func decodeText(piece []byte) (text string, binary bool) {
	for i := 0; i < utf8.UTFMax && len(piece) > 0 && !utf8.RuneStart(piece[0]); i++ {
		piece = piece[1:]
	}
	for i := 1; i <= min(utf8.UTFMax, len(piece)); i++ {
		if last := piece[len(piece)-i:]; utf8.RuneStart(last[0]) {
			if !utf8.FullRune(last) {
				piece = piece[:len(piece)-i]
			}
			break
		}
	}
	if bytes.IndexByte(piece, 0) >= 0 {
		return "", true
	}
	if wrong := strings.Count(string(bytes.ToValidUTF8(piece, []byte{0})), "\x00"); wrong > len(piece)/100 {
		return "", true
	}
	return strings.ToValidUTF8(string(piece), "\ufffd"), false
}

// download sends an allocation's file of any size as an attachment, so that the browser never
// renders or runs it.
func download(v *pageRequest) error {
	id, err := v.allocID()
	if err != nil {
		return err
	}
	query := v.URL.Query()
	v.stream(v.Context(), &downloadWriter{ResponseWriter: v.w, name: path.Base(query.Get("path"))}, api.FSCat.URL(id.String()), url.Values{"path": query["path"], "namespace": {cluster.AllNamespaces}})
	return nil
}

// downloadWriter marks a successful response as an attachment.
type downloadWriter struct {
	http.ResponseWriter
	name    string
	started bool
}

// Unwrap lets http.ResponseController find Flush.
func (d *downloadWriter) Unwrap() http.ResponseWriter { return d.ResponseWriter }

func (d *downloadWriter) WriteHeader(status int) {
	if !d.started && status == http.StatusOK {
		d.Header().Set("Content-Type", "application/octet-stream")
		d.Header().Set("Content-Disposition", mime.FormatMediaType("attachment", map[string]string{"filename": d.name}))
	}
	d.started = true
	d.ResponseWriter.WriteHeader(status)
}

func (d *downloadWriter) Write(p []byte) (int, error) {
	if !d.started {
		d.WriteHeader(http.StatusOK)
	}
	return d.ResponseWriter.Write(p)
}

func (h *handler) fileRoutes() {
	h.pages.Handle("GET /ui/allocations/{alloc}/files", h.pageHandler(showFiles))
	h.pages.Handle("GET /ui/allocations/{alloc}/file", h.pageHandler(showFile))
	h.pages.Handle("GET /ui/allocations/{alloc}/download", h.pageHandler(download))
}
